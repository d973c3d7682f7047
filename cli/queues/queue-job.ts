/** `tidemark queue status`, `result`, `output`, `cancel`, `retry` and `run-now`: commands for one job. */
import { isUtf8 } from 'node:buffer'
import type { Command } from 'commander'
import type { JobId, Queue, QueueName } from '../../client/index.ts'
import type { FailedAttempt } from '../../client/queue/job-client.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { checkCustomId, queueRefOf } from '../../protocol/jobs/custom-ids.ts'
import { printable } from '../../protocol/text/printable.ts'
import { isoOf } from '../../protocol/text/times.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { asUsage, durationOf, wholeNumber } from '../terminal/arguments.ts'
import { refuse } from '../terminal/exit-codes.ts'
import { FROM_OPTION, printOutput } from '../terminal/job-output.ts'
import { jsonText, note, printOne, write } from '../terminal/output.ts'

interface JobFlags {
  readonly group?: string
  readonly id?: string
  readonly partition?: string
  readonly offset?: string
  readonly wait?: string
  readonly from?: string
  readonly freeDedupe?: boolean
}

type JobAction = (queue: Queue<Buffer, Buffer>, job: JobId | string, options: GlobalOptions & JobFlags) => Promise<void>

export function addQueueJob(queue: Command): void {
  const add = (name: string, description: string, action: JobAction): Command =>
    queue
      .command(`${name} <id|topic>`)
      .description(description)
      .option('-g, --group <group>', 'the worker group (required with a topic)')
      .option('--id <text>', 'your own id for the job (with a topic)')
      .option('-p, --partition <number>', "the partition of the job's record (with a topic and --offset)")
      .option('--offset <offset>', "the offset of the job's record (with a topic and --partition)")
      .action((idOrTopic: string, _flags: JobFlags, command: Command) => runFor(idOrTopic, command.optsWithGlobals(), action))
  add('status', 'show the state, progress, recent errors and result of a job', status)
  add('result', 'wait for a job to finish, and print its result', result).option('--wait <duration>', 'how long to wait; default: no limit')
  add('output', 'print what a job writes, until it has finished', (own, job, { from, output }) =>
    printOutput(own.output(job, { from }), output),
  ).option(...FROM_OPTION)
  add('cancel', 'cancel a job, and stop its worker if it is running; exits with status 4 if it has finished', cancel).option(
    '--free-dedupe',
    'let another job use its --id or its --dedupe value',
  )
  add('run-now', 'end the delay or the backoff of a job; exits with status 4 if it has none', runNow)
}

/** Retries a failed job. Returns undefined if the arguments name a whole queue instead. */
export function retryOneJob(idOrTopic: string, options: GlobalOptions & JobFlags): Promise<void> | undefined {
  return idOrTopic.includes('~') || (options.id ?? options.partition ?? options.offset) !== undefined
    ? runFor(idOrTopic, options, retry)
    : undefined
}

function runFor(idOrTopic: string, options: GlobalOptions & JobFlags, action: JobAction): Promise<void> {
  const { topic, group, job } = jobOf(idOrTopic, options)
  return withClient(options, (tm) => action(tm.queue(topic, { group }), job, options))
}

function jobOf(idOrTopic: string, { group, id, partition, offset }: JobFlags): QueueName & { readonly job: JobId | string } {
  // A topic name cannot contain a tilde.
  if (idOrTopic.includes('~')) {
    if ((group ?? id ?? partition ?? offset) !== undefined)
      throw new TidemarkError('USAGE', 'a job id cannot be combined with --group, --id, --partition or --offset')
    return { ...asUsage(() => queueRefOf(idOrTopic)), job: idOrTopic }
  }
  if (group !== undefined && id !== undefined && (partition ?? offset) === undefined)
    return { topic: idOrTopic, group, job: asUsage(() => checkCustomId(id)) }
  if (group === undefined || id !== undefined || partition === undefined || offset === undefined)
    throw new TidemarkError('USAGE', 'name the job by its id, or by its topic with --group and either --id, or --partition and --offset')
  return { topic: idOrTopic, group, job: { partition: wholeNumber(partition, '--partition'), offset: wholeNumber(offset, '--offset') } }
}

function warn(message: string): void {
  note(`warning: ${message}`)
}

const status: JobAction = async (queue, job, { output }) => {
  const {
    state,
    attempts,
    progress,
    result: bytes,
    reason,
    stack,
    causedBy,
    finishedAt,
    warning,
    waitingFor,
    duplicateOf,
    nextAttemptAt,
    errors,
  } = await queue.status(job)
  if (warning !== undefined) warn(warning)
  const finished = output === 'table' ? { finished: finishedAt && isoOf(finishedAt) } : { finishedAt }
  const content = bytes === undefined || isUtf8(bytes) ? { result: bytes?.toString() } : { resultBase64: bytes.toString('base64') }
  const fields = { state, attempts, progress, ...finished, reason: reason || undefined, ...(causedBy && { causedBy }), ...content }
  if (output !== 'table') return printOne({ ...fields, nextAttemptAt, errors, stack, duplicateOf, waitingFor }, output)
  await printOne(
    {
      ...fields,
      ...(nextAttemptAt && { 'next attempt': isoOf(nextAttemptAt) }),
      ...(duplicateOf && { duplicateOf: `partition ${duplicateOf.partition}, offset ${duplicateOf.offset}` }),
    },
    output,
  )
  if (errors !== undefined) await write(`recent errors\n${errors.map(errorLine).join('')}`)
  if (stack !== undefined) await write(`\n${printable(stack, '\n')}\n`)
  if (waitingFor !== undefined) await write(`waiting for\n${waitingFor.map((id) => `  ${printable(id)}\n`).join('')}`)
}

function errorLine({ attempt, failedAt, reason }: FailedAttempt): string {
  return `  attempt ${attempt}, ${isoOf(failedAt)}: ${printable(reason)}\n`
}

const result: JobAction = async (queue, job, { wait }) => {
  const bytes: Buffer | undefined = await queue.result(job, {
    onWarning: warn,
    ...(wait !== undefined && { timeout: durationOf(wait, '--wait') }),
    ...(process.stderr.isTTY && { onProgress: (progress) => note(`progress: ${jsonText(progress)}`) }),
  })
  if (bytes !== undefined) await write(process.stdout.isTTY ? `${printable(bytes.toString(), '\n').trimEnd()}\n` : bytes)
}

const cancel: JobAction = async (queue, job, { freeDedupe = false }) => {
  let outcome = 'the job is cancelled'
  const onWarning = (message: string): void => {
    warn(message)
    outcome += ` only for group ${queue.group}; if that name is mistyped, remove its new queue with \`tidemark queue delete\``
  }
  if (await queue.cancel(job, { onWarning, freeDedupe })) return note(outcome)
  const { state } = await queue.status(job)
  if (freeDedupe && state === 'failed') return note('the job has already failed; its dedupe value is free')
  if (state === 'waiting' || state === 'delayed') return refuse('the job cannot be cancelled, because it is a duplicate of a finished job')
  refuse(`the job cannot be cancelled, because it has finished (state: ${state})`)
}

const retry: JobAction = async (queue, job) => {
  if (await queue.retry(job)) return note('the job is waiting for a worker again')
  const { state } = await queue.status(job)
  const advice = state === 'expired' || state === 'finished' ? '; if it has a dead letter, use `tidemark queue dead redrive`' : ''
  refuse(`only a failed job can be retried (state: ${state})${advice}`)
}

const runNow: JobAction = async (queue, job) => {
  if (await queue.runNow(job)) return note('the job is no longer delayed')
  refuse(`the job is not delayed (state: ${(await queue.status(job)).state})`)
}
