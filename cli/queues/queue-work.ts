/**
 * `tidemark queue work`: runs a command for each job, with the value on its standard input. Exit status 0 acknowledges the job, 65
 * dead-letters it, and any other status retries it.
 */
import type { Command } from 'commander'
import type { Job, JobHandler, Queue, WorkOptions } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { collect, durationOf, plural, wholeNumber } from '../terminal/arguments.ts'
import { type DecodeFlags, recordDecoderOf, withDecodeOptions } from '../schemas/schema-options.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { onInterrupt } from '../terminal/interrupts.ts'
import type { RecordDecoder } from '../records/consume-decode.ts'
import { JobCommands, type JobInput } from './job-commands.ts'
import { note } from '../terminal/output.ts'

/**
 * How long to wait for running commands on shutdown. This is about the longest timer that Node.js supports, so in practice only a second
 * signal terminates them.
 */
const CLOSE_TIMEOUT = '24d'

interface WorkFlags extends DecodeFlags {
  readonly group: string
  readonly concurrency: string
  readonly attempts: string
  readonly backoff: string
  readonly lease: string
  readonly byKey?: boolean
  readonly latest?: boolean
  readonly filter: readonly string[]
  readonly perKey?: string
  readonly rate?: string
  readonly ratePerKey?: string
  readonly fair?: boolean
  readonly pauseKey?: boolean
  readonly globalConcurrency?: string
  readonly rateLimitPause?: string
  readonly results?: boolean
  readonly num?: string
}

export function addQueueWork(queue: Command): void {
  withDecodeOptions(queue.command('work <topic> <command...>'))
    .description(
      'run a command for each job: `work emails -g mailers -- ./send.sh`; exit status 0 acknowledges, 65 dead-letters, others retry',
    )
    .requiredOption('-g, --group <group>', 'the worker group (required)')
    .option('-c, --concurrency <count>', 'maximum number of commands that run concurrently', '1')
    .option('--attempts <count>', 'failed attempts after which a job is dead-lettered', '5')
    .option('--backoff <duration>', 'delay before the first retry; doubles with each attempt', '10s')
    .option('--lease <duration>', 'time until the jobs of an unresponsive worker are redelivered', '30s')
    .option('--by-key', 'process jobs with the same key one at a time, in order')
    .option('--latest', 'process jobs with the same key one at a time, and only the newest of those that wait')
    .option(
      '--filter <condition>',
      'only matching records become jobs, such as header.type=order.*; may be repeated',
      collect,
      [] as readonly string[],
    )
    .option('--per-key <count>', 'maximum number of running jobs with the same key, across all workers')
    .option('--rate <rate>', 'maximum rate of job starts across all workers, such as 60/m')
    .option('--rate-per-key <rate>', 'maximum rate of job starts for each key, across all workers')
    .option('--fair', 'let keys take turns, so that one backlog does not delay the others')
    .option('--global-concurrency <count>', 'maximum number of running jobs across all workers')
    .option('--rate-limit-pause <duration>', 'exit status 75 pauses the queue for all workers for this long, and uses no attempt')
    .option('--pause-key', "with --rate-limit-pause, pause only the job's key")
    .option('--results', "store each command's standard output as the result of its job")
    .option('-n, --num <count>', 'run the command this many times, then exit; retries count too')
    .action((topic: string, program: readonly string[], flags: WorkFlags, command: Command) =>
      work(topic, program, flags, command.optsWithGlobals()),
    )
}

async function work(topic: string, program: readonly string[], flags: WorkFlags, options: GlobalOptions): Promise<void> {
  if ([flags.byKey, flags.latest, flags.perKey].filter((flag) => flag !== undefined).length > 1)
    throw new TidemarkError('USAGE', 'use only one of --by-key, --latest and --per-key')
  const workOptions = {
    concurrency: wholeNumber(flags.concurrency, '--concurrency'),
    retry: { attempts: wholeNumber(flags.attempts, '--attempts'), backoff: durationOf(flags.backoff, '--backoff') },
    lease: durationOf(flags.lease, '--lease'),
    ordering: flags.latest ? ('latest' as const) : flags.byKey ? ('key' as const) : ('none' as const),
    ...(flags.fair === true && { fair: true }),
    limits: {
      ...(flags.perKey !== undefined && { perKey: wholeNumber(flags.perKey, '--per-key') }),
      ...(flags.rate !== undefined && { rate: flags.rate }),
      ...(flags.ratePerKey !== undefined && { ratePerKey: flags.ratePerKey }),
      ...(flags.globalConcurrency !== undefined && { concurrency: wholeNumber(flags.globalConcurrency, '--global-concurrency') }),
    },
  }
  const limit = flags.num === undefined ? undefined : wholeNumber(flags.num, '--num')
  if (workOptions.concurrency === 0) throw new TidemarkError('USAGE', '--concurrency must be at least 1')
  if (flags.pauseKey === true && flags.rateLimitPause === undefined)
    throw new TidemarkError('USAGE', '--pause-key requires --rate-limit-pause')
  const scope = flags.pauseKey === true ? 'key' : 'queue'
  const { RateLimited } = await import('../../client/queue/rate-limited.ts')
  const rateLimited =
    flags.rateLimitPause === undefined ? undefined : new RateLimited(durationOf(flags.rateLimitPause, '--rate-limit-pause'), { scope })
  if (limit === 0) return
  await withClient(options, async (tm) => {
    const decoder = await recordDecoderOf(tm, flags)
    const stop = new AbortController()
    const commands = new JobCommands(program, flags.results === true, rateLimited)
    onInterrupt(() => {
      stop.abort()
      const count = commands.runningCount
      if (count > 0) note(`waiting for ${plural(count, 'running command')} to finish; press Ctrl-C again to terminate`)
    })
    let startError: TidemarkError | undefined
    const handler: JobHandler<Buffer, Buffer> = async (job, { signal }) => {
      const input = decoder === undefined ? job : await decodedInput(decoder, job)
      signal.throwIfAborted()
      try {
        return await commands.run(job, input, signal)
      } catch (error) {
        // Stop the worker if the command cannot be started, because every job would fail.
        if (TidemarkError.is(error)) {
          startError = error
          stop.abort()
        }
        throw error
      }
    }
    const settings: Settings = {
      ...workOptions,
      closeTimeout: CLOSE_TIMEOUT,
      signal: stop.signal,
      onError: (error, { partition, offset, attempt }) => note(failureMessage(error, partition, offset, attempt)),
    }
    const queue = tm.queue(topic, {
      group: flags.group,
      filter: flags.filter,
      ...(flags.results === true && { results: 'bytes' as const }),
    })
    await (limit === undefined ? queue.work(handler, settings) : workLimited(queue, handler, settings, limit))
    if (startError !== undefined) throw startError
  })
}

/** A value that cannot be decoded fails the attempt, because the command expects JSON. */
async function decodedInput(decoder: RecordDecoder, job: Job<Buffer, Buffer>): Promise<JobInput> {
  const [key, value] = [await decoder.decode(job, 'key'), await decoder.decode(job, 'value')]
  if (value?.schema.error !== undefined) throw new Error(`cannot decode the value: ${value.schema.error.message}`)
  return {
    rawKey: key?.json === undefined ? job.rawKey : Buffer.from(key.json),
    raw: value?.json === undefined ? job.raw : Buffer.from(value.json),
  }
}

type Settings = WorkOptions<Buffer, Buffer> & { readonly concurrency: number; readonly signal: AbortSignal }

/**
 * Calls `handler` exactly `limit` times. A concurrent worker could start too many jobs at once, and a started job cannot be returned
 * without using up an attempt. This function therefore runs several workers with a concurrency of 1. After each job, a worker either claims
 * one of the remaining calls or stops.
 */
async function workLimited(
  queue: Queue<Buffer, Buffer>,
  handler: JobHandler<Buffer, Buffer>,
  settings: Settings,
  limit: number,
): Promise<void> {
  const slots = Array.from({ length: Math.min(settings.concurrency, limit) }, () => new AbortController())
  let unreserved = limit - slots.length
  const errors: unknown[] = []
  const workers = slots.map(async (slot) => {
    const counted: typeof handler = async (job, context) => {
      try {
        return await handler(job, context)
      } finally {
        if (unreserved-- <= 0) slot.abort()
      }
    }
    try {
      await queue.work(counted, { ...settings, concurrency: 1, signal: AbortSignal.any([settings.signal, slot.signal]) })
    } catch (error) {
      errors.push(error)
      for (const other of slots) other.abort()
    }
  })
  await Promise.all(workers)
  if (errors.length > 0) throw errors[0]
}

function failureMessage(error: unknown, partition: number, offset: bigint, attempt: number): string {
  return `partition ${partition}, offset ${offset}, attempt ${attempt}: ${error instanceof Error ? error.message : String(error)}`
}
