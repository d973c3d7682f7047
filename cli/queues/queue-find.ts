/** `tidemark queue find` and `queue stats --by-key`: the jobs of one key, and the keys with the most jobs. */
import type { Command } from 'commander'
import type { QueueName } from '../../client/index.ts'
import { isoOf } from '../../protocol/text/times.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printRows } from '../terminal/output.ts'
import { describeExisting } from './missing-queue.ts'

interface FindFlags extends Partial<QueueName> {
  readonly key: string
}

export function addQueueFind(queue: Command): void {
  queue
    .command('find [topic]')
    .description("list a key's waiting, delayed, running and failed jobs in all queues, or in those of a topic")
    .requiredOption('-k, --key <key>', 'the key of the jobs (required)')
    .option('-g, --group <group>', 'search only the queues of this worker group')
    .action((topic: string | undefined, flags: FindFlags, command: Command) =>
      find({ ...flags, ...(topic !== undefined && { topic }) }, command.optsWithGlobals()),
    )
}

function find(flags: FindFlags, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const jobs = await admin.queues.find(flags)
    if (jobs.length === 0) note(`no waiting, delayed, running or failed job has the key ${JSON.stringify(flags.key)}`)
    const rows = jobs.map(({ topic, group, state, attempts, partition, offset, dueAt, id, reason, value }) => ({
      topic,
      group,
      state,
      attempts,
      partition,
      offset,
      ...(options.output === 'table' ? { due: dueAt && isoOf(dueAt) } : { dueAt, value: value?.toString() }),
      id,
      reason: reason || undefined,
    }))
    await printRows(rows, options.output)
  })
}

export function statsByKey(queue: QueueName, max: number, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    await describeExisting(admin, queue)
    const backlogs = await admin.queues.backlogsByKey(queue, { max })
    await printRows(
      backlogs.map(({ key, jobs }) => ({ key: key?.toString(), jobs })),
      options.output,
    )
  })
}
