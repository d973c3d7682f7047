/** A client of the transaction workload, as a process: `node transaction-client.ts <settings as JSON>`. */
import { type ClientSettings, lead, live } from './client-process.ts'
import { copyAsMember, copyAsWorker, readCommitted } from './transaction-consumers.ts'
import { transferOverHttp, transferWithLibrary } from './transaction-writers.ts'

const settings = JSON.parse(process.argv[2] ?? '') as ClientSettings
const { role, name, library } = settings
if (library !== undefined) {
  const { readWithKafkajs, transferWithKafkajs } = await import('./transaction-kafkajs.ts')
  if (role === 'producer') await lead(settings, { op: 'start', role, idempotent: true, library }, transferWithKafkajs)
  // The reader is the only member of its group, so it resumes at its committed offsets after a restart.
  else await lead(settings, { op: 'start', role: 'member', group: name, library }, readWithKafkajs)
} else if (role === 'producer') {
  const start = { op: 'start', role, idempotent: true } as const
  await (name.startsWith('txn-writer-http') ? lead(settings, start, transferOverHttp) : live(settings, start, transferWithLibrary))
} else if (role === 'reader') await live(settings, { op: 'start', role }, readCommitted)
// The stages of the chain record no deliveries, because the checker verifies their output instead.
else await live(settings, { op: 'start', role: 'worker' }, role === 'member' ? copyAsMember : copyAsWorker)
