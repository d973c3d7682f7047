/** Exports the resources of a cluster as a configuration. `Admin` loads this file on first use. */
import { fromErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { AccessRule } from '../../../protocol/gen/tidemark/v1/access.ts'
import type { TopicDescription } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import type { ClusterClient } from '../../cluster-client.ts'
import { checkKnown } from '../../known-options.ts'
import { metadataRequest } from '../../topic-metadata.ts'
import { ruleOf, wireFilter } from '../acl-admin.ts'
import { formatRule } from '../acl-text.ts'
import type { AdminCall } from '../admin-call.ts'
import { CONCURRENT_CHANGES_MAX } from '../change-queue.ts'
import { QuotaAdmin } from '../quota-admin.ts'
import { RouteAdmin } from '../route-admin.ts'
import { PushAdmin } from '../webhook-admin.ts'
import { isExpressible } from './acls.ts'
import { amqpSpec, currentTopology, isServerNamed } from './amqp-specs.ts'
import { aclSpec, newReference, quotaSpec, routeSpec, scheduleSpec, topicSpec, webhookSpec } from './export-specs.ts'
import type { ExportedConfiguration, ExportedMirror, ExportOptions } from './export-types.ts'
import { inRequests } from '../../transport/transport.ts'
import { mirrorSpec } from './mirror-specs.ts'
import { BATCH_SIZE, isDenial } from './planner.ts'
import { currentSettings, currentTopics, isDerived } from './topic-state.ts'
import type { AclSpec, ScheduleSpec, TopicSpec } from './types.ts'

export function exportConfiguration(client: ClusterClient, options: ExportOptions): Promise<ExportedConfiguration> {
  checkKnown(options, { partial: true, derived: true, signal: true }, 'export')
  return new Exporter(client, options).run()
}

class Exporter {
  readonly #client: ClusterClient
  readonly #options: ExportOptions
  readonly #call: AdminCall
  readonly #omitted: string[] = []

  constructor(client: ClusterClient, options: ExportOptions) {
    this.#client = client
    this.#options = options
    this.#call = options.signal === undefined ? {} : { signal: options.signal }
  }

  async run(): Promise<ExportedConfiguration> {
    const [client, call] = [this.#client, this.#call]
    const listRules = async (): Promise<AccessRule[]> => (await client.call('listRules', { filter: wireFilter({}) }, call)).rules
    const rules = await this.#list('ACLs', listRules())
    const quotas = await this.#list('quotas', new QuotaAdmin(client).list(call))
    const schedules = await this.#schedules()
    const webhooks = await this.#list('webhooks', new PushAdmin(client).list(call))
    const routes = await this.#list('routes', new RouteAdmin(client).list(call))
    const variables = new Set<string>()
    const mirrors = await this.#list('mirrors', this.#mirrors(variables))
    const topology = await currentTopology(client, call)
    const used = [
      ...schedules.map(([, { to }]) => to),
      ...webhooks.map(({ topic }) => topic),
      ...routes.flatMap(({ from, to }) => [from, to]),
    ]
    const topics = await this.#topics(new Set(used), new Set(topology.queues.filter(isServerNamed).map(({ topic }) => topic)))
    // Checked last, so that a permission that was revoked during the export is noticed.
    await this.#checkVisibility(rules.length === 0 ? rules : await listRules())
    const sections = {
      topics: Object.fromEntries(topics),
      acls: this.#acls(rules),
      quotas: quotas.map(quotaSpec),
      schedules: Object.fromEntries(schedules),
      webhooks: Object.fromEntries(webhooks.map((webhook) => [webhook.name, webhookSpec(webhook, variables)])),
      routes: Object.fromEntries(routes.map((route) => [route.name, routeSpec(route)])),
      mirrors: Object.fromEntries(mirrors),
      amqp: amqpSpec(topology),
    }
    const configuration = Object.fromEntries(Object.entries(sections).filter(([, section]) => Object.keys(section).length > 0))
    return { configuration, omitted: this.#omitted }
  }

  /** Records that something cannot be exported. Throws unless a partial export was requested, and for errors such as a timeout. */
  #omit(what: string, caught: unknown): void {
    const error = TidemarkError.from(caught)
    if (!isDenial(error.code) && error.code !== 'UNSUPPORTED') throw error
    if (this.#options.partial !== true)
      throw new TidemarkError(
        error.code,
        `the export would omit ${what} (--partial, or the library's option partial, accepts that): ${error.message}`,
        {
          cause: error,
        },
      )
    this.#omitted.push(`${what}: ${error.message}`)
  }

  async #list<T>(what: string, listing: Promise<T[]>): Promise<T[]> {
    try {
      return await listing
    } catch (error) {
      this.#omit(`all ${what}`, error)
      return []
    }
  }

  async #schedules(): Promise<(readonly [string, ScheduleSpec])[]> {
    const { schedules } = await this.#client.call('listSchedules', {}, this.#call)
    for (const { name, topic } of schedules.filter(({ recordHidden }) => recordHidden))
      this.#omit(`schedule ${name}`, new TidemarkError('TOPIC_AUTHORIZATION_FAILED', `its record requires the read permission on ${topic}`))
    return schedules.filter(({ recordHidden }) => !recordHidden).map((schedule) => [schedule.name, scheduleSpec(schedule)])
  }

  async #mirrors(variables: Set<string>): Promise<(readonly [string, ExportedMirror])[]> {
    const { mirrors } = await this.#client.call('listMirrors', { name: '' }, this.#call)
    return mirrors.flatMap(({ name, settings = {}, state }) => {
      const reference = (purpose: string) => newReference(`MIRROR_${name}_${purpose}`, variables)
      if (state !== 'promoted') return [[name, mirrorSpec(settings, state === 'paused', reference)] as const]
      this.#omitted.push(`mirror ${name}: it is promoted`)
      return []
    })
  }

  async #topics(used: ReadonlySet<unknown>, serverNamed: ReadonlySet<unknown>): Promise<(readonly [string, TopicSpec])[]> {
    const all = await currentTopics(this.#client, this.#call)
    const isSkipped = (topic: TopicDescription): boolean =>
      this.#options.derived !== true && !used.has(topic.name) && (isDerived(topic, all) || serverNamed.has(topic.name))
    for (const { name, mirror } of all.values()) if (mirror !== undefined) this.#omitted.push(`topic ${name}: mirror ${mirror} creates it`)
    const visible = [...all.values()].filter(({ internal, mirror }) => !internal && mirror === undefined)
    for (const { name } of visible.filter(isSkipped)) this.#omitted.push(`topic ${name}: its queue creates it when it is needed`)
    const topics = visible.filter((topic) => !isSkipped(topic))
    const names = topics.map(({ name }) => name)
    const settings = await currentSettings(this.#client, names, this.#call)
    return topics.flatMap((topic) => {
      const found = settings.get(topic.name) ?? []
      if (!(found instanceof TidemarkError)) return [[topic.name, topicSpec(topic, found)] as const]
      // A topic that was deleted during the export is no longer part of the configuration.
      if (found.code !== 'UNKNOWN_TOPIC') this.#omit(`topic ${topic.name}`, found)
      return []
    })
  }

  #acls(rules: readonly AccessRule[]): AclSpec[] {
    const message = 'it was added through another API, with a resource name that a configuration cannot express'
    for (const rule of rules.filter((one) => !isExpressible(one)))
      this.#omit(`the ACL "${formatRule(ruleOf(rule))}"`, new TidemarkError('UNSUPPORTED', message))
    const specs = rules.filter(isExpressible).map((rule) => aclSpec(ruleOf(rule)))
    return specs
      .map((spec) => [JSON.stringify(spec), spec] as const)
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([, spec]) => spec)
  }

  /**
   * Lists silently skip what the caller may not describe. Nodes authorize a lookup by name before they check existence, so this looks up
   * `*`, which only a wildcard ACL allows, and every name that an ACL denies to any user.
   */
  async #checkVisibility(rules: readonly AccessRule[]): Promise<void> {
    const denials = rules.filter(({ denied, operation }) => denied && (operation === 'describe' || operation === 'all'))
    const namesOf = (type: string): string[] => [
      ...new Set(['*', ...denials.filter(({ resourceType }) => resourceType === type).map(({ resourceName }) => resourceName)]),
    ]
    for (const names of inRequests(namesOf('topic'), BATCH_SIZE)) {
      const { topics } = await this.#client.call('describeTopics', metadataRequest(names), this.#call)
      const error = topics.find((topic) => isDenial(topic.error?.code))?.error
      if (error !== undefined)
        this.#omit('any topics that you may not describe, with their schedules, webhooks and routes', fromErrorDetail(error))
    }
    const lookUp = (name: string): Promise<unknown> =>
      this.#client.call('listSubscriptions', { name }, this.#call).catch((error: unknown) => {
        if (TidemarkError.from(error).code !== 'UNKNOWN_SUBSCRIPTION') throw error
      })
    await mapConcurrently(namesOf('group'), CONCURRENT_CHANGES_MAX, lookUp).catch((error: unknown) =>
      this.#omit('any webhooks and routes that you may not describe', error),
    )
  }
}
