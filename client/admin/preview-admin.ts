/** Destructive changes in two steps: the server previews the effect, and the confirmation does no more than that. */
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import type { ChangePreview } from '../../protocol/gen/tidemark/v1/previews.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkCall, checkKnown } from '../known-options.ts'
import { checkQueueName } from '../queue/settings.ts'
import { nameOf, type TopicName } from '../topic.ts'
import type { UnaryCalls } from '../transport/transport.ts'
import type { AdminCall } from './admin-call.ts'
import { wireResource } from './amqp-admin.ts'
import type { AmqpResource } from './amqp-types.ts'
import { Attempts } from './changes.ts'

/** A change that has not been made yet. */
export interface PreviewedChange<Result = void> {
  /** Sentences for a person. They name only what the caller may describe, and say what could not be determined. */
  readonly effects: readonly string[]
  /** Whether the change can discard records or jobs. */
  readonly destructive: boolean
  /** Makes the change. Throws `INVALID_UPDATE_VERSION` if the preview is outdated. */
  confirm(options?: AdminCall): Promise<Result>
}

/** Previews destructive changes. */
export class PreviewAdmin {
  readonly #client: ClusterClient

  /** @internal */
  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Previews the deletion of a topic: its records, and the queues, groups, delayed records, routes, schedules and webhooks that use it. */
  async deleteTopic(name: TopicName, options: AdminCall = {}): Promise<PreviewedChange> {
    checkCall(options, 'previews.deleteTopic')
    const topic = nameOf(name)
    return previewed(await this.#client.call('deleteTopic', { topic }, options), async (confirm, call) => {
      const { warning } = await confirmed(this.#client, 'deleteTopic', { topic, confirm }, call)
      this.#client.invalidateLeaders(topic)
      if (warning !== undefined) this.#client.warnings.warn('TIDEMARK_NOT_ARCHIVED', `topic ${topic}`, warning)
    })
  }

  /** Previews a change of topic settings: the records that it deletes, and how many of them are unread. Throws `INVALID_CONFIG`. */
  async alterConfigs(
    name: TopicName,
    settings: { readonly set?: Readonly<Record<string, string>>; readonly reset?: readonly string[] },
    options: AdminCall = {},
  ): Promise<PreviewedChange> {
    checkCall(options, 'previews.alterConfigs')
    checkKnown(settings, { set: true, reset: true }, 'a change of settings')
    const request = { topic: nameOf(name), set: { ...settings.set }, reset: [...(settings.reset ?? [])] }
    return previewed(await this.#client.call('alterTopic', request, options), async (confirm, call) => {
      await confirmed(this.#client, 'alterTopic', { ...request, confirm }, call)
      this.#client.invalidateLeaders(request.topic)
    })
  }

  /** Previews the deletion of a user with its tokens and ACLs. Throws `UNKNOWN_USER`. */
  async deleteUser(user: string, options: AdminCall = {}): Promise<PreviewedChange> {
    checkCall(options, 'previews.deleteUser', { user })
    return previewed(await this.#client.call('deleteUser', { user }, options), async (confirm, call) => {
      await confirmed(this.#client, 'deleteUser', { user, confirm }, call)
    })
  }

  /** Previews the deletion of an exchange or an AMQP queue with its bindings, messages and consumers. Throws `UNKNOWN_AMQP_RESOURCE`. */
  async deleteAmqp(exchangeOrQueue: AmqpResource, options: AdminCall = {}): Promise<PreviewedChange> {
    checkCall(options, 'previews.deleteAmqp')
    const resource = wireResource(exchangeOrQueue)
    return previewed(await this.#client.call('deleteAmqpResource', { resource }, options), async (confirm, call) => {
      await confirmed(this.#client, 'deleteAmqpResource', { resource, confirm }, call)
    })
  }

  /**
   * Previews the purge of a queue, or with `complete` that of `queues.purgeCompletely`. The confirmation keeps newer jobs and delayed
   * records, and returns the number of discarded jobs.
   */
  async purgeQueue(
    queue: { readonly topic: TopicName; readonly group: string },
    options: AdminCall & { readonly freeDedupe?: boolean; readonly complete?: boolean } = {},
  ): Promise<PreviewedChange<number>> {
    checkKnown(options, { freeDedupe: true, complete: true, signal: true }, 'previews.purgeQueue')
    const { topic, group } = checkQueueName({ ...queue, topic: nameOf(queue?.topic) })
    const request = { topic, group, freeDedupe: options.freeDedupe ?? false, complete: options.complete ?? false }
    return previewed(await this.#client.call('purgeQueue', request, { signal: options.signal }), async (confirm, call) => {
      return (await confirmed(this.#client, 'purgeQueue', { ...request, confirm }, call)).purged
    })
  }
}

/** Retries like any other change, except after a conflict, which only a new preview can resolve. */
function confirmed<Name extends keyof UnaryCalls>(
  client: ClusterClient,
  name: Name,
  request: UnaryCalls[Name][0],
  { signal }: AdminCall,
): Promise<UnaryCalls[Name][1]> {
  const attempts = new Attempts({ signal })
  const { isChange, onAttempt, onFailure } = attempts
  const shouldRetry = ({ code }: TidemarkError): boolean => code !== 'INVALID_UPDATE_VERSION'
  const send = (): Promise<UnaryCalls[Name][1]> =>
    client.call(name, request, { signal, isChange, onAttempt, onFailure, shouldRetry }).catch((caught: unknown) => {
      const error = TidemarkError.from(caught)
      // After a lost response, the change itself can be the cause of the error.
      if (attempts.count > 1) throw withOutcome(error, 'indeterminate')
      throw shouldRetry(error) ? error : withOutcome(error, 'failed')
    })
  return client.changes.run(() => attempts.run(send), signal)
}

function previewed<Result>(
  { preview }: { readonly preview: ChangePreview | undefined },
  apply: (version: string, options: AdminCall) => Promise<Result>,
): PreviewedChange<Result> {
  if (preview === undefined) throw new TidemarkError('INTERNAL', 'the response contains no preview')
  return { effects: preview.effects, destructive: preview.destructive, confirm: (options = {}) => apply(preview.version, options) }
}
