/** `tidemark acl …`: who may do what. */
import type { Command } from 'commander'
import type { Rule, RuleFilter, RuleResource } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { nameOf, operationOf, operationsOf, resourcesOf, type RuleFlags, rulesOf, sentenceOf } from './acl-rules.ts'
import { collect } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { note, printOne, printRows, type Row } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'

/** Everybody, and who has not logged in. */
const UNLISTED = ['*', 'ANONYMOUS']

export function addAcl(program: Command): void {
  const acl = program.command('acl').description('rights: who may do what')
  withRuleOptions(acl.command('grant <user>').description('let a user do something; `*`: every authenticated user')).action(
    (user: string, flags: RuleFlags, command: Command) => grant(user, flags, command.optsWithGlobals()),
  )
  withRuleOptions(acl.command('revoke <user>').description('take that back; without options, all that the user may do')).action(
    (user: string, flags: RuleFlags, command: Command) => revoke(user, flags, command.optsWithGlobals()),
  )
  withResources(acl.command('list [user]').description('the rules, of a user or about a resource')).action(
    (user: string | undefined, flags: RuleFlags, command: Command) => list(user, flags, command.optsWithGlobals()),
  )
  withResources(
    acl.command('check <user> <operation> [topic]').description('whether a user may do it, and which rule decides; ends with 4 when not'),
  )
    .option('--host <address>', 'from this address')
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
      .option('--read', 'read records, and commit offsets in groups')
      .option('--write', 'write records')
      .option('--operation <name>', 'another operation, such as create, delete, alter, describe or all; may be repeated', collect),
  )
    .option('--host <address>', 'only from this address')
    .option('--deny', 'a rule that forbids, whatever others allow')
}

function withResources(command: Command): Command {
  return command
    .option('--topic <name>', 'a topic; a * at the end stands for any ending; may be repeated', collect)
    .option('--group <name>', 'a group, in the same way', collect)
    .option('--transactional-id <name>', 'a transactional id, in the same way', collect)
    .option('--cluster', 'the cluster itself')
}

async function grant(user: string, flags: RuleFlags, options: GlobalOptions): Promise<void> {
  const rules = rulesOf(user, flags)
  await withClient(options, async ({ admin }) => {
    await admin.rules.add(rules)
    for (const rule of rules) note(sentenceOf(rule))
    const name = user.replace(/^User:/, '')
    const known = (await admin.users.list()).find((one) => one.user === name)
    if (!UNLISTED.includes(name) && known?.passwords.length === 0 && known.tokens.length === 0)
      note(`there is neither a password nor a token for ${name}: is that how a certificate or an identity provider names it?`)
  })
}

/** A rule that forbids goes only with `--deny`: without it the user could do more than before. */
async function revoke(user: string, flags: RuleFlags, options: GlobalOptions): Promise<void> {
  const filters = filtersOf(user, flags)
  if (resourcesOf(flags).length + operationsOf(flags).length === 0)
    await confirm(`Take back all that ${user} ${flags.deny ? 'may not do' : 'may do'}`, options)
  await withClient(options, async ({ admin }) => {
    const removed = await admin.rules.remove(filters)
    for (const rule of removed) note(`no longer: ${sentenceOf(rule)}`)
    if (removed.length === 0) note('there was no such rule: `tidemark acl list` shows what there is')
  })
}

function filtersOf(user: string, flags: RuleFlags): RuleFilter[] {
  const about = { user, denied: flags.deny ?? false, ...(flags.host !== undefined && { host: flags.host }) }
  const resources = resourcesOf(flags).map((resource) => ({ resource }))
  const operations = operationsOf(flags).map((operation) => ({ operation }))
  return (resources.length === 0 ? [{}] : resources).flatMap((resource) =>
    (operations.length === 0 ? [{}] : operations).map((operation) => ({ ...about, ...resource, ...operation })),
  )
}

async function list(user: string | undefined, flags: RuleFlags, options: GlobalOptions): Promise<void> {
  const about = user === undefined ? {} : { user }
  const resource = onlyOne(flags)
  await withClient(options, async ({ admin }) => {
    const rules = await admin.rules.list(resource === undefined ? about : { ...about, resource, matching: true })
    await printRows(options.output === 'table' ? rules.map(rowOf) : rules.map((rule) => ({ ...rule })), options.output)
  })
}

async function check(user: string, operationText: string, flags: RuleFlags, options: GlobalOptions): Promise<void> {
  const operation = operationOf(operationText)
  const resource = onlyOne(flags)
  if (resource === undefined) throw new TidemarkError('USAGE', 'say with what: a topic, --group, --transactional-id or --cluster')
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
      const why = rule === undefined ? (isAdmin ? `${user} is among auth.admins` : 'no rule allows it') : sentenceOf(rule)
      await printOne({ allowed, because: explanation === undefined ? why : `${why}: ${explanation}` }, 'table')
    }
    if (!allowed) process.exitCode = EXIT.refused
  })
}

function onlyOne(flags: RuleFlags): RuleResource | undefined {
  const resources = resourcesOf(flags)
  if (resources.length > 1) throw new TidemarkError('USAGE', `one at a time: ${resources.map(nameOf).join(', ')}`)
  return resources[0]
}

function rowOf(rule: Rule): Row {
  const { user, operation, denied, host = '*' } = rule
  return { user, right: denied ? 'may not' : 'may', operation, resource: nameOf(rule), host }
}
