/** Preloads the modules that relays and processors import lazily, for the same reason as `job-modules.ts`. */
import '../../client/outbox/relay.ts'
import '../../client/processor/member.ts'
import '../../client/processor/plan.ts'
import '../../runtime/node-sqlite.ts'
import './transaction-modules.ts'
