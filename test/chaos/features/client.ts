/** A client that runs several workloads, as a process: `node client.ts <settings as JSON>`. The writer is stopped before the reader. */
import { TidemarkError } from '../../../client/index.ts'
import { streamOf } from '../../support/random.ts'
import { type ClientSettings, live } from '../client-process.ts'
import { HistoryFile } from '../history.ts'
import { HTTP_TOPIC } from '../topics.ts'
import { consumeAmqp, publishAmqp } from './amqp-client.ts'
import { readArchive, writeTiered } from './archive-client.ts'
import { sendDelayed, watchDelayed, watchSchedule } from './delay-client.ts'
import { historyNameOf, type Workload } from './history.ts'
import { countLedger, relayLedger, writeLedger } from './ledger-client.ts'
import { pollOutcomes, solveJobs, submitJobs } from './result-client.ts'
import { executeRuns, startRuns } from './run-client.ts'
import { followTable, writeTable } from './table-client.ts'
import { repeat, type WorkloadContext } from './workload.ts'

type Workloads = Partial<Record<Workload, readonly ((context: WorkloadContext) => Promise<void>)[]>>

const WRITER: Workloads = {
  archive: [writeTiered],
  delays: [sendDelayed],
  results: [submitJobs, solveJobs],
  workflows: [startRuns, executeRuns],
  ledger: [writeLedger, relayLedger, countLedger],
  table: [writeTable],
  amqp: [publishAmqp, consumeAmqp],
}
const READER: Workloads = {
  archive: [readArchive],
  delays: [watchDelayed],
  schedule: [watchSchedule],
  results: [solveJobs, pollOutcomes],
  workflows: [executeRuns],
  ledger: [relayLedger, countLedger],
  table: [followTable],
  acl: [requestForbidden],
  amqp: [consumeAmqp],
}

/** Requests the offsets of a topic that an ACL denies to this client. */
function requestForbidden(context: WorkloadContext): Promise<void> {
  const { tm, history, stop } = context
  const request = async (): Promise<void> => {
    try {
      await tm.admin.offsets(HTTP_TOPIC, { signal: stop })
      history.write({ op: 'forbidden', isDenied: false })
    } catch (error) {
      if (TidemarkError.from(error).code !== 'TOPIC_AUTHORIZATION_FAILED') throw error
      history.write({ op: 'forbidden', isDenied: true })
    }
  }
  return repeat(context, 2000, request, 1)
}

const settings = JSON.parse(process.argv[2] ?? '') as ClientSettings
await live(settings, { op: 'start', role: 'worker' }, async (life) => {
  const running = Object.entries(settings.role === 'producer' ? WRITER : READER).flatMap(([workload, parts]) => {
    const name = historyNameOf(workload as Workload, life.process)
    const history = new HistoryFile(settings.history, name)
    return parts.map((run) => run({ ...life, history, chance: streamOf(settings.life, `${name} ${run.name}`) }))
  })
  await Promise.all(running)
})
