/** Inspects the source before a mirror is created. It changes nothing. */
import { isMirroredSetting } from '../../controller/metadata/mirror-state.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { CreateMirrorResponse } from '../../protocol/gen/tidemark/v1/mirrors.ts'
import { companionSources } from '../../protocol/jobs/companion-topics.ts'
import { topicNameProblem } from '../../protocol/naming/names.ts'
import { keptSetting } from '../../protocol/settings/kept-settings.ts'
import { parseTopicSetting, TOPIC_SETTINGS, topicSetting } from '../../protocol/settings/topic-config.ts'
import { parseSize } from '../../protocol/text/units.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import { listOnCoordinators } from '../groups/topic-groups.ts'
import type { Link } from './services.ts'
import { selector } from './settings.ts'
import { atLeaders, readOffsets, type SourceTopic } from './source.ts'
import { perCause } from './summaries.ts'
import { describeUncopiedAccess, ownUsersOf } from './sync/access.ts'
import { listSourceGroups } from './sync/groups.ts'
import { sourceRegistry } from './sync/schemas.ts'
import { changedSettings, nameConflicts, selectedTopics } from './sync/topics.ts'

type Plan = Omit<CreateMirrorResponse, 'created'>

export async function planMirror(link: Link): Promise<Plan> {
  const plan: Plan = { topics: [], groups: [], usersToCreate: [], problems: [], warnings: [] }
  const topics = selectedTopics(link)
  if (topics.length === 0) plan.problems.push('no topic of the source matches; the source lists only topics that the user may describe')
  for (const step of [planNames, planRecords, planSettings, planGroups, planExistingGroups, planAccess, planSchemas])
    await step(link, plan, topics).catch((error: unknown) => plan.problems.push(TidemarkError.from(error).message))
  return { ...plan, problems: [...new Set(plan.problems)], warnings: [...new Set(plan.warnings)] }
}

async function planNames({ cluster, mirror: { settings } }: Link, plan: Plan): Promise<void> {
  for (const name of cluster.topics.keys().filter(selector(settings?.topics, settings?.excludeTopics))) {
    const problem = name.startsWith('__') ? 'starts with __, which marks internal topics' : topicNameProblem(name)
    if (problem !== undefined) plan.warnings.push(`topic ${name.slice(0, 300)} is not copied: its name ${problem}`)
    else if (companionSources(name).some((topic) => cluster.topics.has(topic)))
      plan.warnings.push(`topic ${name} is read-only until its promotion, so a local queue cannot write dead letters or results to it`)
  }
}

async function planRecords({ source }: Link, plan: Plan, topics: readonly SourceTopic[]): Promise<void> {
  const all = topics.flatMap(({ partitions }) => partitions)
  const [startOf, endOf] = [await readOffsets(source, all, 'start'), await readOffsets(source, all, 'end')]
  // Sizes need describe on the cluster, which copying does not.
  const sizes = await atLeaders(source, all, (broker, led) => broker.sizes(led)).catch(() => undefined)
  const fetched = await atLeaders(source, all, async (broker, led) => {
    return (
      await broker.fetch(
        led.map((one) => ({ ...one, offset: endOf(one) })),
        { maxBytes: 1, maxWaitMs: 0 },
      )
    ).partitions
  })
  plan.problems.push(
    ...perCause(
      [...fetched].map(([{ topic }, { error }]) => [topic, error]),
      (names, error) => `cannot mirror topic ${names}: fetching needs read on the topic, and the source returned ${error}`,
    ),
  )
  plan.topics = topics.map(({ name, partitions }) => {
    const records = partitions.reduce((sum, one) => sum + Math.max(0, endOf(one) - startOf(one)), 0)
    const bytes = partitions.reduce((sum, one) => sum + (sizes?.get(one) ?? Number.NaN), 0)
    return { name, partitions: partitions.length, records, sizeBytes: Number.isNaN(bytes) ? undefined : bytes }
  })
}

async function planSettings(link: Link, plan: Plan, topics: readonly SourceTopic[]): Promise<void> {
  plan.problems.push(...nameConflicts(link, topics))
  const settings = await link.source.settings(topics.map(({ name }) => name))
  const differences: [string, string][] = []
  const refusals: [string, string | undefined][] = []
  const refuse = (name: string, problem: string | undefined) => refusals.push([name, problem])
  const missing = topics.flatMap(({ name, partitions }) => {
    try {
      const configs = changedSettings(link, name, settings.get(name))
      for (const [key, value] of Object.entries(settings.get(name)?.values ?? {})) {
        const difference = differenceOf(key, value)
        if (difference !== undefined) differences.push([name, `${key}=${value}. ${difference}`])
      }
      return link.broker.view.image.topics.has(name) ? [] : [{ name, partitions: partitions.length, replicas: undefined, configs }]
    } catch (error) {
      refuse(name, TidemarkError.from(error).message)
      return []
    }
  })
  plan.warnings.push(...perCause(differences, (names, text) => `in topic ${names}, the source has ${text}`))
  for (const { name, error } of (await link.broker.controller.send('createTopics', { topics: missing, validateOnly: true })).topics)
    refuse(name, error?.message)
  plan.problems.push(...perCause(refusals, (names, cause) => `cannot mirror topic ${names}: ${cause}`))
}

/** Describes how a setting behaves differently here, if it does. */
function differenceOf(key: string, value: string): string | undefined {
  const kept = keptSetting(key)
  if (kept !== undefined) return value === (kept.defaultText ?? value) ? undefined : kept.note
  if (!Object.hasOwn(TOPIC_SETTINGS, key)) return 'Not supported.'
  const setting = topicSetting(key)
  const effective = parseTopicSetting(key, setting, value)
  if (!isMirroredSetting(key))
    return effective === parseTopicSetting(key, setting, setting.defaultText)
      ? undefined
      : "The target cluster's own value applies instead."
  const isClamped = setting.type.kind === 'size' && Number.isFinite(effective) && effective !== parseSize(value, key)
  return isClamped ? `Outside the supported range, so ${effective} applies.` : undefined
}

async function planGroups(link: Link, plan: Plan, topics: readonly SourceTopic[]): Promise<void> {
  const { groups, errors } = await listSourceGroups(link)
  const names = new Set(topics.map(({ name }) => name))
  plan.problems.push(...errors)
  if (groups.length === 0) plan.warnings.push('no group of the source matches; the source lists only groups that the user may describe')
  await mapConcurrently(groups, 8, async ({ group, protocol, brokerId }) => {
    if (protocol === 'share')
      return void plan.warnings.push(`only a planned promotion copies the position of the share group or queue ${group}`)
    if (protocol === 'streams') plan.warnings.push(`group ${group} uses the streams protocol, and needs group.protocol=classic here`)
    try {
      const offsets = await (await link.source.broker(brokerId)).groupOffsets(group, false)
      if (offsets.some(({ topic }) => names.has(topic))) plan.groups.push(group)
    } catch (error) {
      plan.problems.push(TidemarkError.from(error).message)
    }
  })
  plan.groups.sort()
}

async function planExistingGroups({ broker, mirror }: Link, plan: Plan): Promise<void> {
  // The groups of an existing mirror exist because it has copied them.
  if (plan.groups.length === 0 || broker.view.image.mirrors.has(mirror.name)) return
  const lists = await listOnCoordinators(broker).catch(() => undefined)
  if (lists === undefined) plan.warnings.push('cannot check whether the groups already exist here, because a coordinator is unavailable')
  const local = new Set(lists?.flatMap(({ groups }) => groups.map(({ group }) => group)))
  for (const group of plan.groups.filter((one) => local.has(one)))
    plan.warnings.push(`group ${group} already exists here; delete it, or its earlier members and commits prevent copying its offsets`)
}

async function planAccess(link: Link, plan: Plan): Promise<void> {
  const { source, mirror, broker } = link
  const [acls, users, quotas] = await Promise.all([
    source.acls().catch(() => []),
    source.users().catch(() => []),
    source.quotas().catch(() => []),
  ])
  if (acls.length > 0 && !mirror.settings?.acls) plan.warnings.push('the source has ACLs, and copying them is not enabled')
  if (quotas.length > 0 && !mirror.settings?.quotas) plan.warnings.push('the source has quotas, and copying them is not enabled')
  const local = broker.view.image.access
    .values()
    .flatMap(({ $case, value }) => ($case === 'scram' || $case === 'token' ? [value.user] : []))
  const known = new Set([...local, ...broker.config.auth.admins, ...ownUsersOf(link), '*', 'ANONYMOUS'])
  const named = acls.flatMap(({ principal }) => /^User:(.+)/.exec(principal)?.[1] ?? [])
  plan.usersToCreate = [...new Set([...users, ...named])].filter((user) => !known.has(user)).sort()
  plan.warnings = plan.warnings.concat(await describeUncopiedAccess(link))
}

async function planSchemas(link: Link): Promise<void> {
  await sourceRegistry(link)?.call('GET', '/subjects')
}
