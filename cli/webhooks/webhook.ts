/** `tidemark push …`: records that the cluster sends to an address, also called webhooks. */
import type { Command } from 'commander'
import type { PushDescription, PushSettings } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { collect, durationOf, headersOf, plural, wholeNumber } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { roughly } from '../groups/group.ts'
import { note, printOne, printRows, type Row, write } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'
import { readSecretStdin } from '../terminal/secret-input.ts'

interface SettingFlags {
  readonly filter?: readonly string[]
  readonly header?: readonly string[]
  readonly concurrency?: string
  readonly attempts?: string
  readonly answerWithin?: string
  readonly backoff?: string
}

interface CreateFlags extends SettingFlags {
  readonly topic: string
  readonly to: string
  readonly secretStdin?: boolean
  readonly fromStart?: boolean
}

interface UpdateFlags extends SettingFlags {
  readonly to?: string
}

export function addPush(program: Command): void {
  const push = program.command('push').description('webhooks: send the records of a topic to an address')
  withSettings(push.command('create <name>'))
    .description('send what is written from now on; prints the secret by which requests are signed, this one time')
    .requiredOption('--topic <topic>', 'whose records to send')
    .requiredOption('--to <url>', 'the address that gets them, by POST')
    .option('--secret-stdin', 'sign with the secret that comes by standard input (whsec_…)')
    .option('--from-start', 'also send what was written before')
    .action((name: string, flags: CreateFlags, command: Command) => create(name, flags, command.optsWithGlobals()))
  push
    .command('list')
    .description('all subscriptions, and how they get on')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))
  push
    .command('describe <name>')
    .description('the settings of a subscription, and its latest requests')
    .action((name: string, _flags: object, command: Command) => describe(name, command.optsWithGlobals()))
  withSettings(push.command('update <name>'))
    .description('change what is named; a header with an empty value is taken away')
    .option('--to <url>', 'the address that gets the records')
    .action((name: string, flags: UpdateFlags, command: Command) => update(name, flags, command.optsWithGlobals()))
  push
    .command('rotate-secret <name>')
    .description('sign with a new secret, which is printed, and for a day with the old one too')
    .action((name: string, _flags: object, command: Command) => rotateSecret(name, command.optsWithGlobals()))
  push
    .command('test <name>')
    .description('send a request without a record, and print the answer')
    .action((name: string, _flags: object, command: Command) => test(name, command.optsWithGlobals()))
  push
    .command('pause <name>')
    .description('send nothing until it is resumed')
    .action((name: string, _flags: object, command: Command) => pause(name, command.optsWithGlobals()))
  push
    .command('resume <name>')
    .description('send again, and at once: also what waits for its next attempt')
    .action((name: string, _flags: object, command: Command) => resume(name, command.optsWithGlobals()))
  push
    .command('delete <name>')
    .description('send nothing more; one of the same name goes on where this one was')
    .action((name: string, _flags: object, command: Command) => remove(name, command.optsWithGlobals()))
}

function withSettings(command: Command): Command {
  return command
    .option('--filter <condition>', 'only records such as header.type=order.*, key=c1 or value.country=DE; may be repeated', collect)
    .option('-H, --header <name=value>', 'a header that is added to each request; may be repeated', collect)
    .option('--concurrency <count>', 'requests under way at the same time, from each node (default: 10)')
    .option('--attempts <count>', 'how often a record is sent before it is a dead letter (default: 10)')
    .option('--answer-within <duration>', 'how long the address may take (default: 15s)')
    .option('--backoff <duration>', 'the pause before the second attempt; each further one is three times as long (default: 5s)')
}

function settingsOf({ filter, header, concurrency, attempts, answerWithin, backoff }: SettingFlags): PushSettings {
  return {
    // `--filter ''` takes the filter away.
    ...(filter !== undefined && { filter: filter.filter((condition) => condition !== '') }),
    ...(header !== undefined && { headers: headersOf(header) }),
    ...(concurrency !== undefined && { concurrency: wholeNumber(concurrency, '--concurrency') }),
    ...(attempts !== undefined && { attempts: wholeNumber(attempts, '--attempts') }),
    ...(answerWithin !== undefined && { timeout: durationOf(answerWithin, '--answer-within') }),
    ...(backoff !== undefined && { backoff: durationOf(backoff, '--backoff') }),
  }
}

async function create(name: string, flags: CreateFlags, options: GlobalOptions): Promise<void> {
  const { topic, to: url, secretStdin, fromStart } = flags
  const secret = secretStdin ? await readSecretStdin('--secret-stdin') : undefined
  const start = fromStart ? 'earliest' : 'latest'
  await withClient(options, async ({ admin }) => {
    const made = await admin.push.create(name, { topic, url, start, ...(secret !== undefined && { secret }), ...settingsOf(flags) })
    if (made.secret === undefined) note(`${name} was there already, as it is wanted`)
    else if (secret === undefined) await printSecret(name, made.secret, options)
    const waiting = (await admin.queues.describe({ topic, group: name })).reduce((sum, { ready, delayed }) => sum + ready + delayed, 0)
    if (made.secret !== undefined && start === 'latest' && waiting > 0)
      note(`${plural(waiting, 'record')} waited for the group ${name} already, and will be sent: \`tidemark queue purge\` leaves them out`)
  })
}

function rotateSecret(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => printSecret(name, await admin.push.rotateSecret(name), options))
}

async function printSecret(name: string, secret: string, { output }: GlobalOptions): Promise<void> {
  if (output === 'table') await write(`${secret}\n`)
  else await printOne({ name, secret }, output)
  note(`the secret by which requests of ${name} are signed; nobody can print it again`)
}

function list(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const rows = (await admin.push.list()).map((one) => (options.output === 'table' ? rowOf(one) : { ...one }))
    await printRows(rows, options.output)
  })
}

function describe(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const found = await admin.push.describe(name)
    if (options.output !== 'table') {
      await printOne({ ...found }, options.output)
      return
    }
    const { filter, headers, concurrency, attempts, timeoutMs, backoffMs, owner, recent } = found
    const answerWithin = roughly(timeoutMs)
    const settings = {
      filter: filter.join(', '),
      headers: headers.join(', '),
      concurrency,
      attempts,
      answerWithin,
      backoff: roughly(backoffMs),
    }
    await printOne({ ...rowOf(found), ...settings, owner }, 'table')
    if (recent.length === 0) return
    await write('\n')
    await printRows(
      recent.map(({ time, partition, offset, attempt, status, tookMs, problem }) => ({
        sent: new Date(time).toISOString(),
        partition,
        offset,
        attempt,
        status: status ?? 'none',
        took: roughly(tookMs),
        problem,
      })),
      'table',
    )
  })
}

async function update(name: string, { to, ...flags }: UpdateFlags, options: GlobalOptions): Promise<void> {
  const settings = { ...(to !== undefined && { url: to }), ...settingsOf(flags) }
  if (Object.keys(settings).length === 0)
    throw new TidemarkError('USAGE', `say what to change of ${name}, as in --to https://example.com/hooks`)
  await withClient(options, async ({ admin }) => {
    await admin.push.update(name, settings)
    const { paused } = await admin.push.describe(name)
    note(paused ? `${name} changed, and is paused, until: tidemark push resume ${name}` : `${name} changed`)
  })
}

function test(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const { status, tookMs, problem } = await admin.push.test(name)
    if (options.output !== 'table') await printOne({ name, status, tookMs, problem }, options.output)
    if (problem !== undefined) throw new TidemarkError('UNAVAILABLE', `the address has not taken it: ${problem}`, { retriable: false })
    note(`the address answered ${status} after ${roughly(tookMs)}`)
  })
}

function pause(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    await admin.push.pause(name)
    note(`${name} is paused, until: tidemark push resume ${name}`)
  })
}

function resume(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    await admin.push.resume(name)
    note(`${name} goes on`)
  })
}

async function remove(name: string, options: GlobalOptions): Promise<void> {
  await confirm(`Send nothing more for ${name}, and forget its secret`, options)
  await withClient(options, async ({ admin }) => {
    await admin.push.delete(name)
    note(`${name} deleted`)
  })
}

function rowOf(one: PushDescription): Row {
  const { name, topic, url, delivered, failed, givenUp, passedOver } = one
  const rare = { ...(givenUp > 0 && { givenUp }), ...(passedOver > 0 && { passedOver }) }
  return { name, topic, to: url, state: stateOf(one), delivered, failed, ...rare }
}

/** What a person wants to know first. */
function stateOf({ paused, heldUntil, trouble, recent }: PushDescription): string {
  if (paused) return recent[0]?.status === 410 ? 'paused, because it answered 410' : 'paused'
  if (trouble !== undefined) return `sends nothing: ${trouble}`
  if (heldUntil !== undefined) return `fails, left alone for ${roughly(Math.max(0, heldUntil - Date.now()))}: ${recent[0]?.problem ?? ''}`
  return recent[0]?.problem === undefined ? 'sends' : `fails: ${recent[0].problem}`
}
