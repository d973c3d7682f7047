/** `tidemark queue status`, `result` and `cancel`: commands for one job. */
import { isUtf8 } from 'node:buffer'
import type { Command } from 'commander'
import type { JobId, Queue, QueueName } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { parseJobId } from '../../protocol/job-ids.ts'
import { printable } from '../../protocol/printable.ts'
import { isoOf } from '../../protocol/times.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { asUsage, durationOf, wholeNumber } from '../terminal/arguments.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { note, printOne, write } from '../terminal/output.ts'

interface JobFlags {
  readonly group?: string
  readonly partition?: string
  readonly offset?: string
  readonly wait?: string
}

type JobAction = (queue: Queue<Buffer, Buffer>, job: JobId | string, options: GlobalOptions & JobFlags) => Promise<void>

export function addQueueJob(queue: Command): void {
  const add = (name: string, description: string, action: JobAction): Command =>
    queue
      .command(`${name} <id|topic>`)
      .description(description)
      .option('-g, --group <group>', 'the worker group (required with a topic)')
      .option('-p, --partition <number>', "the partition of the job's record (required with a topic)")
      .option('--offset <offset>', "the offset of the job's record (required with a topic)")
      .action((idOrTopic: string, flags: JobFlags, command: Command) => {
        const options = command.optsWithGlobals<GlobalOptions & JobFlags>()
        const { topic, group, job } = jobOf(idOrTopic, flags)
        return withClient(options, (tm) => action(tm.queue(topic, { group }), job, options))
      })
  add('status', 'show the state, progress and result of a job', status)
  add('result', 'wait for a job to finish, and print its result', result).option('--wait <duration>', 'how long to wait; default: no limit')
  add('cancel', 'cancel a job, and stop its worker if it is running', cancel)
}

function jobOf(idOrTopic: string, { group, partition, offset }: JobFlags): QueueName & { readonly job: JobId | string } {
  // A topic name cannot contain a tilde.
  if (idOrTopic.includes('~')) {
    if ((group ?? partition ?? offset) !== undefined)
      throw new TidemarkError('USAGE', 'a job id cannot be combined with --group, --partition or --offset')
    return { ...asUsage(() => parseJobId(idOrTopic)), job: idOrTopic }
  }
  if (group === undefined || partition === undefined || offset === undefined)
    throw new TidemarkError('USAGE', 'name the job by its id, or by its topic with --group, --partition and --offset')
  return { topic: idOrTopic, group, job: { partition: wholeNumber(partition, '--partition'), offset: wholeNumber(offset, '--offset') } }
}

function warn(message: string): void {
  note(`warning: ${message}`)
}

const status: JobAction = async (queue, job, { output }) => {
  const { state, attempts, progress, result: bytes, reason, finishedAt, warning, waitingFor, duplicateOf } = await queue.status(job)
  if (warning !== undefined) warn(warning)
  const finished = output === 'table' ? { finished: finishedAt && isoOf(finishedAt) } : { finishedAt }
  const content = bytes === undefined || isUtf8(bytes) ? { result: bytes?.toString() } : { resultBase64: bytes.toString('base64') }
  const fields = { state, attempts, progress, ...finished, reason: reason || undefined, ...content }
  if (output !== 'table') return printOne({ ...fields, duplicateOf, waitingFor }, output)
  await printOne(
    { ...fields, ...(duplicateOf && { duplicateOf: `partition ${duplicateOf.partition}, offset ${duplicateOf.offset}` }) },
    output,
  )
  if (waitingFor !== undefined) await write(`waiting for\n${waitingFor.map((id) => `  ${printable(id)}\n`).join('')}`)
}

const result: JobAction = async (queue, job, { wait }) => {
  const bytes: Buffer | undefined = await queue.result(job, {
    onWarning: warn,
    ...(wait !== undefined && { timeout: durationOf(wait, '--wait') }),
    ...(process.stderr.isTTY && { onProgress: (progress) => note(`progress: ${JSON.stringify(progress)}`) }),
  })
  if (bytes !== undefined) await write(process.stdout.isTTY ? `${printable(bytes.toString(), '\n').trimEnd()}\n` : bytes)
}

const cancel: JobAction = async (queue, job) => {
  let outcome = 'the job is cancelled'
  const onWarning = (message: string): void => {
    warn(message)
    outcome += ` only for group ${queue.group}; if that name is mistyped, remove its new queue with \`tidemark queue delete\``
  }
  if (await queue.cancel(job, { onWarning })) return note(outcome)
  const { state } = await queue.status(job)
  note(`error: the job cannot be cancelled, because it has finished (state: ${state})`)
  process.exitCode = EXIT.refused
}
