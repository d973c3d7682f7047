/** Opens a session for an authenticated connection. */
import { isRunning } from '../../../controller/metadata/topology-lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Exchanges, OpenSession } from '../exchanges.ts'
import { SessionChannel } from '../session/channel.ts'
import { Flow } from '../session/flow.ts'
import { Scope } from '../session/scope.ts'
import { hasVirtualHost } from '../virtual-hosts.ts'
import type { Channel, ChannelEvents, Session, SessionEvents } from '../session-types.ts'
import { ExchangeError } from './exchange-error.ts'

/** `fallbackHost` replaces a virtual host that does not exist. */
export async function openSession(
  context: RequestContext,
  { exchanges: node }: { readonly exchanges: Exchanges },
  virtualHost: string,
  events: SessionEvents,
  fallbackHost?: string,
): Promise<Session> {
  if (!virtualHost.isWellFormed()) throw new ExchangeError('NOT_ALLOWED', 'the name of a virtual host must be UTF-8')
  checkAvailable(node)
  const { view, config } = node.broker
  if (virtualHost !== '/' && !node.broker.hasMetadataLease()) {
    await node.topology.refresh()
    node.broker.checkServing()
  }
  const selected = hasVirtualHost(view.image, virtualHost) ? virtualHost : fallbackHost
  if (selected === undefined && virtualHost === '')
    throw new ExchangeError('NOT_ALLOWED', "vhost '' not found; for the vhost '/', remove the slash at the end of the URL, or append %2F")
  if (selected === undefined && !config.autoCreateTopics)
    throw new ExchangeError(
      'NOT_ALLOWED',
      `vhost '${virtualHost}' not found; check the URL, or create it with \`tidemark amqp exchange declare NAME --vhost VHOST\``,
    )
  return new NodeSession(node, context, selected ?? virtualHost, events)
}

/** Throws unless this node can accept declarations. */
export function checkAvailable(node: Exchanges): void {
  const { image } = node.broker.view
  node.broker.checkServing()
  if (!isRunning(image, node.topology.thisNode)) throw new TidemarkError('UNAVAILABLE', 'the node has not joined its cluster')
  if (node.isolation !== undefined) throw node.isolation
}

class NodeSession implements Session, OpenSession {
  readonly #scope: Scope
  readonly #events: SessionEvents
  readonly #channels = new Set<SessionChannel>()
  readonly #abandoned = Promise.withResolvers<void>()
  #unwatch: (() => void) | undefined
  #closing: Promise<void> | undefined

  constructor(node: Exchanges, context: RequestContext, virtualHost: string, events: SessionEvents) {
    const flow = new Flow(node, context, { blocked: (reason) => events.blocked(reason), resumed: () => this.#wake() })
    this.#scope = new Scope(node, context, virtualHost, flow)
    this.#events = events
    node.sessions.set(this.#scope.id, this)
    node.start()
    this.renewLogin()
  }

  openChannel(events: ChannelEvents): Channel {
    const channel: SessionChannel = new SessionChannel(this.#scope, events, () => this.#channels.delete(channel))
    this.#channels.add(channel)
    return channel
  }

  setWritable(isWritable: boolean): void {
    this.#scope.flow.isWritable = isWritable
    if (isWritable) this.#wake()
  }

  checkQuota(): void {
    this.#scope.flow.addUnwritten(0)
  }

  whenWithinLimit(): Promise<void> | undefined {
    return this.#scope.flow.whenWithinLimit()
  }

  renewLogin(): void {
    const { broker, context } = this.#scope
    this.#unwatch?.()
    this.#unwatch = broker.guard?.whenEnded(context.access, (error) => this.fail(error))
  }

  authorize(): void {
    for (const channel of this.#channels) channel.authorize()
  }

  checkLeases(nowMs: number): void {
    for (const channel of this.#channels) channel.checkLeases(nowMs)
  }

  get blockedSinceMs(): number | undefined {
    return this.#scope.flow.blockedSinceMs
  }

  fail(error: unknown): void {
    this.#scope.hasFailed = true
    if (this.#closing !== undefined) return
    void this.close()
    this.#events.failed(ExchangeError.from(error))
  }

  abandon(error: unknown): void {
    this.#abandoned.resolve()
    this.fail(error)
  }

  close(): Promise<void> {
    this.#closing ??= Promise.race([this.#close(), this.#abandoned.promise])
    return this.#closing
  }

  async #close(): Promise<void> {
    const { node, flow, id } = this.#scope
    this.#unwatch?.()
    flow.close()
    await Promise.all(Array.from(this.#channels, (channel) => channel.close()))
    node.sessions.delete(id)
    const exclusive = [...node.queues.values()].filter(({ stored }) => stored.session === id)
    // The node repeats a failed removal.
    await Promise.allSettled(exclusive.map(({ stored }) => node.topology.remove({ $case: 'queue', value: stored })))
  }

  #wake(): void {
    for (const channel of this.#channels) channel.wake()
  }
}
