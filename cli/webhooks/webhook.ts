/** `tidemark webhook …`: manage webhooks. */
import type { Command } from 'commander'
import type { Admin, PushDescription, PushSettings } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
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
  readonly takeOwnership?: boolean
}

export function addWebhook(program: Command): void {
  const parent = program.command('webhook').description('manage webhooks, which POST the records of a topic to a URL')
  withSettings(parent.command('create <name>'))
    .description('create a webhook for new records and print its signing secret, which cannot be shown again')
    .requiredOption('--topic <topic>', 'the topic whose records are delivered')
    .requiredOption('--to <url>', 'the URL that receives the records as POST requests')
    .option('--secret-stdin', 'read the signing secret (whsec_…) from standard input instead of generating one')
    .option('--from-start', 'also deliver the records that are already in the topic')
    .action((name: string, flags: CreateFlags, command: Command) => create(name, flags, command.optsWithGlobals()))
  parent
    .command('list')
    .description('list webhooks with their state and delivery counts')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))
  parent
    .command('describe <name>')
    .description('show the settings and the most recent requests of a webhook')
    .action((name: string, _flags: object, command: Command) => describe(name, command.optsWithGlobals()))
  withSettings(parent.command('update <name>'))
    .description('change the given settings; an empty header value removes the header')
    .option('--to <url>', 'the URL that receives the records')
    .option('--take-ownership', 'run the webhook with your permissions from now on; changing the URL or a header also does this')
    .action((name: string, flags: UpdateFlags, command: Command) => update(name, flags, command.optsWithGlobals()))
  parent
    .command('rotate-secret <name>')
    .description('generate and print a new signing secret; requests are also signed with the old one for 24 hours')
    .action((name: string, _flags: object, command: Command) => rotateSecret(name, command.optsWithGlobals()))
  parent
    .command('test <name>')
    .description('send a test request without a record and print the response status')
    .action((name: string, _flags: object, command: Command) => test(name, command.optsWithGlobals()))
  parent
    .command('pause <name>')
    .description('pause delivery')
    .action((name: string, _flags: object, command: Command) => pause(name, command.optsWithGlobals()))
  parent
    .command('resume <name>')
    .description('resume delivery and retry failed records immediately')
    .action((name: string, _flags: object, command: Command) => resume(name, command.optsWithGlobals()))
  parent
    .command('delete <name>')
    .description('delete a webhook; a new webhook with the same name continues from its position')
    .action((name: string, _flags: object, command: Command) => remove(name, command.optsWithGlobals()))
}

function withSettings(command: Command): Command {
  return command
    .option(
      '--filter <condition>',
      'deliver only matching records, such as header.type=order.*, key=c1 or value.country=DE; may be repeated',
      collect,
    )
    .option('-H, --header <name=value>', 'add a header to every request; may be repeated', collect)
    .option('--concurrency <count>', 'maximum number of requests in flight per node (default: 10)')
    .option('--attempts <count>', 'number of attempts before a record is dead-lettered (default: 10)')
    .option('--answer-within <duration>', 'request timeout (default: 15s)')
    .option('--backoff <duration>', 'delay before the first retry; it triples with each further attempt (default: 5s)')
}

function settingsOf({ filter, header, concurrency, attempts, answerWithin, backoff }: SettingFlags): PushSettings {
  return {
    // `--filter ''` removes the filter.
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
    const created = await admin.push.create(name, { topic, url, start, ...(secret !== undefined && { secret }), ...settingsOf(flags) })
    if (created.secret === undefined)
      note(`webhook ${name} already exists with the same settings${fromStart ? ', and keeps its position' : ''}`)
    else if (secret === undefined) await printSecret(name, created.secret, options)
    const waiting = (await admin.queues.describe({ topic, group: name })).reduce((sum, { ready, delayed }) => sum + ready + delayed, 0)
    if (created.secret !== undefined && start === 'latest' && waiting > 0)
      note(
        `group ${name} already has a backlog of ${plural(waiting, 'record')}, which will be delivered; to skip it, use \`tidemark queue purge\``,
      )
  })
}

function rotateSecret(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => printSecret(name, await admin.push.rotateSecret(name), options))
}

async function printSecret(name: string, secret: string, { output }: GlobalOptions): Promise<void> {
  if (output === 'table') await write(`${secret}\n`)
  else await printOne({ name, secret }, output)
  note(`this is the signing secret of webhook ${name}; it cannot be shown again`)
}

function list(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const webhooks = await admin.push.list()
    const rows = await mapConcurrently(webhooks, 8, async (one) => (options.output === 'table' ? rowOf(admin, one) : { ...one }))
    await printRows(rows, options.output)
  })
}

function describe(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const webhook = await admin.push.describe(name)
    if (options.output !== 'table') {
      await printOne({ ...webhook }, options.output)
      return
    }
    const { filter, headers, concurrency, attempts, timeoutMs, backoffMs, owner, recent } = webhook
    const answerWithin = roughly(timeoutMs)
    const settings = {
      filter: filter.join(', '),
      headers: headers.join(', '),
      concurrency,
      attempts,
      answerWithin,
      backoff: roughly(backoffMs),
    }
    await printOne({ ...(await rowOf(admin, webhook)), ...settings, owner }, 'table')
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

async function update(name: string, { to, takeOwnership, ...flags }: UpdateFlags, options: GlobalOptions): Promise<void> {
  const settings = { ...(to !== undefined && { url: to }), ...(takeOwnership === true && { takeOwnership }), ...settingsOf(flags) }
  if (Object.keys(settings).length === 0)
    throw new TidemarkError('USAGE', `no settings to change for webhook ${name}: pass an option such as --to https://example.com/hooks`)
  await withClient(options, async ({ admin }) => {
    const before = await admin.push.describe(name)
    await admin.push.update(name, settings)
    const { paused, owner, headers } = await admin.push.describe(name)
    for (const header of before.headers)
      if (!headers.includes(header) && settings.headers?.[header] === undefined)
        note(`warning: the header ${header} was removed, because the URL has another scheme, host or port; to set it again, pass --header`)
    if (owner !== before.owner) note(`the owner of ${name} is now ${owner} instead of ${before.owner}`)
    note(paused ? `${name} updated, but it is paused; to resume it, run: tidemark webhook resume ${name}` : `${name} updated`)
  })
}

function test(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const { status, tookMs, problem } = await admin.push.test(name)
    if (options.output !== 'table') await printOne({ name, status, tookMs, problem }, options.output)
    if (problem !== undefined)
      throw new TidemarkError('UNAVAILABLE', `the test request of webhook ${name} failed: ${problem}`, { retriable: false })
    note(`the endpoint responded with status ${status} after ${roughly(tookMs)}`)
  })
}

function pause(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    await admin.push.pause(name)
    note(`${name} paused; to resume it, run: tidemark webhook resume ${name}`)
  })
}

function resume(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    await admin.push.resume(name)
    note(`${name} resumed`)
  })
}

async function remove(name: string, options: GlobalOptions): Promise<void> {
  await confirm(`Delete webhook ${name} and its signing secret`, options)
  await withClient(options, async ({ admin }) => {
    await admin.push.delete(name)
    note(`${name} deleted`)
  })
}

async function rowOf(admin: Admin, webhook: PushDescription): Promise<Row> {
  const { name, topic, url, delivered, failed, givenUp, passedOver } = webhook
  const nonZeroCounts = { ...(givenUp > 0 && { givenUp }), ...(passedOver > 0 && { passedOver }) }
  return { name, topic, to: url, state: await stateOf(admin, webhook), delivered, failed, ...nonZeroCounts }
}

/** The STATE column: the most important condition of the webhook. */
async function stateOf({ queues }: Admin, { name, topic, paused, heldUntil, trouble, recent }: PushDescription): Promise<string> {
  if (paused) return recent[0]?.status === 410 ? 'paused, because the endpoint responded with 410' : 'paused'
  if (trouble !== undefined) return `blocked: ${trouble}`
  if (heldUntil !== undefined)
    return `failing, backing off for ${roughly(Math.max(0, heldUntil - Date.now()))}: ${recent[0]?.problem ?? ''}`
  if (recent[0]?.problem !== undefined) return `failing: ${recent[0].problem}`
  const retryCount = (await queues.describe({ topic, group: name })).reduce((sum, { delayed }) => sum + delayed, 0)
  return retryCount === 0 ? 'active' : `retrying ${plural(retryCount, 'record')} after a backoff`
}
