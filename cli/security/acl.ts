/** `tidemark acl …`: manages ACLs. */
import type { Command } from 'commander'
import type { Admin, Rule, RuleFilter, RuleResource } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { formatRule, nameOf } from '../../client/admin/acl-text.ts'
import { operationOf, operationsOf, resourcesOf, type RuleFlags, rulesOf } from './acl-rules.ts'
import { collect, plural } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { note, printOne, printRows, type Row } from '../terminal/output.ts'
import { isPrompted } from '../terminal/previewed.ts'
import { confirm } from '../terminal/prompt.ts'

/** Principals that have no credentials by design: the wildcard and unauthenticated clients. */
const SPECIAL_USERS = ['*', 'ANONYMOUS']

export function addAcl(program: Command): void {
  const acl = program.command('acl').description('manage ACLs')
  withRuleOptions(acl.command('grant <user>').description('grant permissions to a user, or with `*` to every authenticated user')).action(
    (user: string, flags: RuleFlags, command: Command) => grant(user, flags, command.optsWithGlobals()),
  )
  withRuleOptions(acl.command('revoke <user>').description('remove ACLs of a user; without options, all of its allow rules')).action(
    (user: string, flags: RuleFlags, command: Command) => revoke(user, flags, command.optsWithGlobals()),
  )
  withResources(acl.command('list [user]').description('list ACLs, optionally filtered by user or resource')).action(
    (user: string | undefined, flags: RuleFlags, command: Command) => list(user, flags, command.optsWithGlobals()),
  )
  withResources(
    acl
      .command('check <user> <operation> [topic]')
      .description('check a permission and show the deciding ACL; exits with status 4 if denied'),
  )
    .option('--host <address>', 'client IP address to check for')
    .action((user: string, operation: string, topic: string | undefined, flags: RuleFlags, command: Command) =>
      check(
        user,
        operation,
        { ...flags, topic: [...(topic === undefined ? [] : [topic]), ...(flags.topic ?? [])] },
        command.optsWithGlobals(),
      ),
    )
}

function withRuleOptions(command: Command): Command {
  return withResources(
    command
      .option('--read', 'the read operation: consume records and commit group offsets')
      .option('--write', 'the write operation: produce records')
      .option('--operation <name>', 'another operation, such as create, delete, alter, describe or all (repeatable)', collect),
  )
    .option('--host <address>', 'restrict the ACL to this client IP address or network, such as 10.0.0.0/8')
    .option('--deny', 'a deny rule, which takes precedence over allow rules')
}

function withResources(command: Command): Command {
  return command
    .option('--topic <name>', 'topic name, or a prefix followed by * (repeatable)', collect)
    .option('--group <name>', 'group name, or a prefix followed by * (repeatable)', collect)
    .option('--transactional-id <name>', 'transactional id, or a prefix followed by * (repeatable)', collect)
    .option('--subject <name>', 'schema registry subject, or a prefix followed by * (repeatable)', collect)
    .option('--cluster', 'the cluster resource')
}

async function grant(user: string, flags: RuleFlags, options: GlobalOptions): Promise<void> {
  const rules = rulesOf(user, flags)
  await withClient(options, async ({ admin }) => {
    await admin.rules.add(rules)
    for (const rule of rules) note(formatRule(rule))
    const name = user.replace(/^User:/, '')
    const known = (await admin.users.list()).find((one) => one.user === name)
    if (!SPECIAL_USERS.includes(name) && known?.passwords.length === 0 && known.tokens.length === 0)
      note(`${name} has no password or token: check the name, unless the user authenticates with a client certificate or OIDC`)
  })
}

/**
 * Removes the user's ACLs that match the flags. Deny rules are removed only with `--deny`, because removing one increases the user's
 * permissions.
 */
async function revoke(user: string, flags: RuleFlags, options: GlobalOptions): Promise<void> {
  const filters = filtersOf(user, flags)
  const isAll = resourcesOf(flags).length + operationsOf(flags).length === 0
  if (isAll && !isPrompted(options)) await confirm(`Remove all ${flags.deny ? 'deny' : 'allow'} rules of ${user}`, options)
  await withClient(options, async ({ admin }) => {
    const removed = await (isAll && isPrompted(options) ? removeConfirmed(admin, filters, options) : admin.rules.remove(filters))
    for (const rule of removed) note(`removed: ${formatRule(rule)}`)
    if (removed.length === 0) note('no matching ACL found; `tidemark acl list` shows all ACLs')
  })
}

/** Lists the matching rules and asks. Removes only those, not the ones that are added meanwhile. */
async function removeConfirmed(admin: Admin, [filter]: readonly RuleFilter[], options: GlobalOptions): Promise<Rule[]> {
  const rules = await admin.rules.list(filter)
  if (rules.length === 0) return []
  for (const rule of rules) note(formatRule(rule))
  await confirm(`Remove ${plural(rules.length, filter?.denied ? 'deny rule' : 'allow rule')} of ${filter?.user}`, options)
  return admin.rules.remove(rules)
}

function filtersOf(user: string, flags: RuleFlags): RuleFilter[] {
  const common = { user, denied: flags.deny ?? false, ...(flags.host !== undefined && { host: flags.host }) }
  const resources = resourcesOf(flags).map((resource) => ({ resource }))
  const operations = operationsOf(flags).map((operation) => ({ operation }))
  return (resources.length === 0 ? [{}] : resources).flatMap((resource) =>
    (operations.length === 0 ? [{}] : operations).map((operation) => ({ ...common, ...resource, ...operation })),
  )
}

async function list(user: string | undefined, flags: RuleFlags, options: GlobalOptions): Promise<void> {
  const common = user === undefined ? {} : { user }
  const resource = singleResource(flags)
  await withClient(options, async ({ admin }) => {
    const rules = await admin.rules.list(resource === undefined ? common : { ...common, resource, matching: true })
    await printRows(options.output === 'table' ? rules.map(rowOf) : rules.map((rule) => ({ ...rule })), options.output)
  })
}

async function check(user: string, operationText: string, flags: RuleFlags, options: GlobalOptions): Promise<void> {
  const operation = operationOf(operationText)
  const resource = singleResource(flags)
  if (resource === undefined)
    throw new TidemarkError('USAGE', 'no resource specified: pass a topic, --group, --transactional-id, --subject or --cluster')
  await withClient(options, async ({ admin }) => {
    const {
      allowed,
      rule,
      admin: isAdmin,
      explanation,
    } = await admin.rules.check(user, operation, resource, flags.host === undefined ? {} : { host: flags.host })
    if (options.output !== 'table')
      await printOne({ allowed, rule: rule ?? null, admin: isAdmin, ...(explanation && { explanation }) }, options.output)
    else {
      const why = rule === undefined ? (isAdmin ? `${user} is a superuser (auth.admins)` : 'no ACL allows it') : formatRule(rule)
      await printOne({ allowed, reason: explanation === undefined ? why : `${why}: ${explanation}` }, 'table')
    }
    if (!allowed) process.exitCode = EXIT.refused
  })
}

function singleResource(flags: RuleFlags): RuleResource | undefined {
  const resources = resourcesOf(flags)
  if (resources.length > 1) throw new TidemarkError('USAGE', `specify only one resource, got ${resources.map(nameOf).join(', ')}`)
  return resources[0]
}

function rowOf(rule: Rule): Row {
  const { user, operation, denied, host = '*' } = rule
  return { user, permission: denied ? 'deny' : 'allow', operation, resource: nameOf(rule), host }
}
