/** Checks that each rule for `broker/` rejects an example of a violation and accepts the correct form. */
import { describe, expect, it } from 'vitest'
import { checkMonitoring, checkMonitoringIsListed, checkTransport } from './broker-rules.ts'
import { describeFinding, parseSource } from './source.ts'

describe('features own their metrics and warnings', () => {
  const check = (path: string, text: string): string =>
    checkMonitoring(parseSource(`broker/${path}`, text))
      .map(describeFinding)
      .join()

  it.each([
    ['transport/http/api.ts', "const name = 'tidemark_queue_ready'", /defines a metric/],
    ['queues/queues.ts', 'const line = `# TYPE ${name} gauge`', /defines a metric/],
    ['transport/sqs/monitoring.ts', "import { labelled } from '../../telemetry/metrics.ts'", /imports broker\/telemetry/],
    ['queues/queues.ts', "await import('prom-client')", /imports prom-client/],
    ['monitoring/route-warnings.ts', "import type { HealthReason } from '../telemetry/warnings.ts'", /imports broker\/telemetry/],
    ['transport/http/http-server.ts', "warnings.push({ code: 'ROUTE_BLOCKED', message })", /defines a warning/],
    ['monitoring/operations/health.ts', "import type { Queues } from '../../queues/queues.ts'", /imports the feature file/],
    ['monitoring/node-metrics.ts', 'const read = ({ routes }) => 1', /reads the state of a feature/],
    ['monitoring/node-metrics.ts', 'const read = (broker) => broker.queues.count', /reads the state of a feature/],
  ])('rejects in %s: %s', (path, text, objection) => expect(check(path, text)).toMatch(objection))

  it.each([
    ['queues/monitoring.ts', "import { unlabelled } from '../telemetry/metrics.ts'; const name = 'tidemark_queues'"],
    ['monitoring/operations/health.ts', "const reason = { code: 'FENCED', message }"],
    ['transport/sqs/settle.ts', 'broker.counters.sqsStaleReceiptCount++'],
  ])('accepts in %s: %s', (path, text) => expect(check(path, text)).toBe(''))

  it('requires the table to load every monitoring.ts', () => {
    const unlisted = (table: string) =>
      checkMonitoringIsListed([parseSource('broker/monitoring/features.ts', table), parseSource('broker/routes/monitoring.ts', '')])
    expect(unlisted("import type { Deps } from '../routes/monitoring.ts'")).toMatchObject([{ path: 'broker/routes/monitoring.ts' }])
    expect(unlisted("import * as routes from '../routes/monitoring.ts'")).toEqual([])
  })
})

describe('transports only translate', () => {
  const check = (text: string): string => checkTransport(parseSource('broker/transport/sqs/send.ts', text)).map(describeFinding).join()

  it.each([
    ["import { nodeContext } from '../../records/node-context.ts'", /imports nodeContext/],
    ["import { withCurrentImage } from '../../membership/current-image.ts'", /imports withCurrentImage/],
    ["import { producerOf } from '../../../log/append-checks.ts'", /imports producerOf/],
    ["import * as intake from '../../queues/state/intake.ts'", /imports \*/],
    ["await import('../../queues/state/intake.ts')", /imports \*/],
    ["import { checkedRecords } from '../http/record-writes.ts'", /another protocol/],
    ["import { produce } from '../kafka/handlers/produce.ts'", /another protocol/],
    ['call.broker.controller.send(request)', /accesses the state/],
    ['const { partitions } = call.broker', /accesses the state/],
    ['function run({ broker: { queues } }: Call) {}', /accesses the state/],
    ['function find({ logins }: Guard) {}', /accesses the state/],
    ['broker.archive.stores', /accesses the state/],
  ])('rejects %s', (text, objection) => expect(check(text)).toMatch(objection))

  it.each([
    "import { countJobs } from '../../queues/operations/managed-queues.ts'",
    "import { type QueueId, NO_TOTALS } from '../../queues/state/queue-state.ts'",
    "import { reply } from '../http/exchange.ts'",
    'request.partitions.map(decode)',
  ])('accepts %s', (text) => expect(check(text)).toBe(''))
})
