/** `tidemark quota …`: manages produce and consume byte-rate quotas. */
import type { Command } from 'commander'
import { formatSubject } from '../../client/admin/quota-text.ts'
import type { QuotaSubject } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { formatSize } from '../../protocol/text/units.ts'
import { sizeOf } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printRows } from '../terminal/output.ts'

/** Marks a default quota in table output. */
const EACH = '*'

interface SubjectFlags {
  /** The user that the quota applies to. The option is `--for-user` because the global `--user` names the user that authenticates. */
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
  const quota = program.command('quota').description('manage produce and consume quotas of users and clients')
  quota
    .command('list')
    .description('list all quotas')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))
  withSubject(quota.command('set').description('create or update a quota; each node enforces it separately'))
    .option('--produce <size>', 'produce limit in bytes per second, such as 10MiB; "none" removes the limit')
    .option('--consume <size>', 'consume limit in bytes per second; "none" removes the limit')
    .action((flags: SubjectFlags & LimitFlags, command: Command) => set(flags, command.optsWithGlobals()))
  withSubject(quota.command('delete').description('delete a quota')).action((flags: SubjectFlags, command: Command) =>
    remove(flags, command.optsWithGlobals()),
  )
}

function withSubject(command: Command): Command {
  return command
    .option('--for-user <name>', 'the quota of this user')
    .option('--each-user', 'the default quota for users without their own')
    .option('--client <id>', 'the quota of this client id')
    .option('--each-client', 'the default quota for client ids without their own')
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
    throw new TidemarkError('USAGE', 'no limit specified: pass --produce, --consume or both')
  const subject = subjectOf(flags)
  return withClient(options, async ({ admin }) => {
    await admin.quotas.set(subject, limits)
    const changes = Object.entries(limits).flatMap(([name, bytes]) =>
      bytes === undefined ? [] : [`${name} ${bytes === null ? 'unlimited' : rate(bytes)}`],
    )
    note(`${formatSubject(subject)}: ${changes.join(', ')}`)
  })
}

async function remove(flags: SubjectFlags, options: GlobalOptions): Promise<void> {
  const subject = subjectOf(flags)
  await withClient(options, async ({ admin }) => {
    const existed = (await admin.quotas.list()).some(({ user, clientId }) => user === subject.user && clientId === subject.clientId)
    await admin.quotas.delete(subject)
    note(existed ? `quota deleted: ${formatSubject(subject)}` : 'no such quota; `tidemark quota list` shows all quotas')
  })
}

function subjectOf({ forUser: user, client, eachUser, eachClient }: SubjectFlags): QuotaSubject {
  if ((user !== undefined && eachUser) || (client !== undefined && eachClient))
    throw new TidemarkError('USAGE', '--for-user cannot be combined with --each-user, nor --client with --each-client')
  if (user === '' || client === '')
    throw new TidemarkError('USAGE', 'the name must not be empty; for a default quota, pass --each-user or --each-client')
  const subject = { user: eachUser ? '' : user, clientId: eachClient ? '' : client }
  if (subject.user === undefined && subject.clientId === undefined)
    throw new TidemarkError('USAGE', 'no user or client specified: pass --for-user, --each-user, --client or --each-client')
  return subject
}
