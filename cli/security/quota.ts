/** `tidemark quota …`: how many bytes users and clients may write and read in a second. */
import type { Command } from 'commander'
import type { QuotaSubject } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { formatSize } from '../../protocol/units.ts'
import { sizeOf } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printRows } from '../terminal/output.ts'

/** How a table shows whoever has no quota of its own. */
const EACH = '*'

interface SubjectFlags {
  /** Not `user`, which is whoever logs in. */
  readonly forUser?: string
  readonly client?: string
  readonly eachUser?: boolean
  readonly eachClient?: boolean
}

interface LimitFlags {
  readonly produce?: string
  readonly consume?: string
}

export function addQuota(program: Command): void {
  const quota = program.command('quota').description('limit how much users and clients write and read in a second')
  quota
    .command('list')
    .description('all quotas')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))
  withSubject(quota.command('set').description('set the limits of a quota; each node counts for itself'))
    .option('--produce <size>', 'bytes to write in a second, such as 10MiB; none: no limit')
    .option('--consume <size>', 'bytes to read in a second; none: no limit')
    .action((flags: SubjectFlags & LimitFlags, command: Command) => set(flags, command.optsWithGlobals()))
  withSubject(quota.command('delete').description('take a quota away')).action((flags: SubjectFlags, command: Command) =>
    remove(flags, command.optsWithGlobals()),
  )
}

function withSubject(command: Command): Command {
  return command
    .option('--for-user <name>', 'of this user')
    .option('--each-user', 'of each user that has no quota of its own')
    .option('--client <id>', 'of clients that call themselves so')
    .option('--each-client', 'of each client id that has no quota of its own')
}

function list(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const quotas = await admin.quotas.list()
    const isTable = options.output === 'table'
    await printRows(
      quotas.map(({ user, clientId, produceBytes, consumeBytes }) =>
        isTable
          ? {
              user: user === '' ? EACH : user,
              client: clientId === '' ? EACH : clientId,
              produce: rate(produceBytes),
              consume: rate(consumeBytes),
            }
          : { user, clientId, produceBytes, consumeBytes },
      ),
      options.output,
    )
  })
}

function rate(bytes: number | undefined): string | undefined {
  return bytes === undefined ? undefined : `${formatSize(bytes)}/s`
}

function set(flags: SubjectFlags & LimitFlags, options: GlobalOptions): Promise<void> {
  const limitOf = (name: keyof LimitFlags): number | null | undefined => {
    const text = flags[name]
    return text === undefined ? undefined : text === 'none' ? null : sizeOf(text, `--${name}`)
  }
  const limits = { produce: limitOf('produce'), consume: limitOf('consume') }
  if (limits.produce === undefined && limits.consume === undefined)
    throw new TidemarkError('USAGE', 'what shall be limited? Give --produce, --consume or both')
  const subject = subjectOf(flags)
  return withClient(options, async ({ admin }) => {
    await admin.quotas.set(subject, limits)
    const said = Object.entries(limits).flatMap(([name, bytes]) =>
      bytes === undefined ? [] : [`${name} ${bytes === null ? 'without a limit' : rate(bytes)}`],
    )
    note(`${sentenceOf(subject)}: ${said.join(', ')}`)
  })
}

async function remove(flags: SubjectFlags, options: GlobalOptions): Promise<void> {
  const subject = subjectOf(flags)
  await withClient(options, async ({ admin }) => {
    const isThere = (await admin.quotas.list()).some(({ user, clientId }) => user === subject.user && clientId === subject.clientId)
    await admin.quotas.delete(subject)
    note(isThere ? `no quota any more: ${sentenceOf(subject)}` : 'there was no such quota: `tidemark quota list` shows what there is')
  })
}

/** As in `user reports, each client`. */
function sentenceOf({ user, clientId }: QuotaSubject): string {
  const nameOf = (kind: string, name: string | undefined): string[] =>
    name === undefined ? [] : [name === '' ? `each ${kind}` : `${kind} ${name}`]
  return [...nameOf('user', user), ...nameOf('client', clientId)].join(', ')
}

function subjectOf({ forUser: user, client, eachUser, eachClient }: SubjectFlags): QuotaSubject {
  if ((user !== undefined && eachUser) || (client !== undefined && eachClient))
    throw new TidemarkError('USAGE', 'a quota is for one name, or for each that has none of its own')
  if (user === '' || client === '') throw new TidemarkError('USAGE', 'an empty name is none: give --each-user or --each-client')
  const subject = { user: eachUser ? '' : user, clientId: eachClient ? '' : client }
  if (subject.user === undefined && subject.clientId === undefined)
    throw new TidemarkError('USAGE', 'whose quota? Give --for-user, --each-user, --client or --each-client')
  return subject
}
