/** What the channels of a session share: its virtual host and its permissions. A queue or an exchange has the ACLs of a topic. */
import { type Exchange, findExchange, findQueue } from '../../../controller/metadata/topology-lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { StoredQueue } from '../../../protocol/gen/tidemark/v1/topology.ts'
import { type AclOperation, CLUSTER_NAME } from '../../access/access.ts'
import { afterFailure, type Change } from '../../access/audit/audited.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Exchanges } from '../exchanges.ts'
import { queueNameOf, resourceOf, titleOf } from '../names.ts'
import { ExchangeError } from '../operations/exchange-error.ts'
import type { LiveQueue } from '../queue/live-queue.ts'
import { type ExchangeDeps, randomId } from '../services.ts'
import type { Flow } from './flow.ts'

export class Scope {
  readonly id: string
  readonly node: Exchanges
  readonly broker: ExchangeDeps
  readonly context: RequestContext
  readonly virtualHost: string
  readonly flow: Flow
  /** The node ends the session, and the client is expected to reconnect. */
  hasFailed = false

  constructor(node: Exchanges, context: RequestContext, virtualHost: string, flow: Flow) {
    this.id = randomId(node.broker)
    this.node = node
    this.broker = node.broker
    this.context = context
    this.virtualHost = virtualHost
    this.flow = flow
  }

  recordError(error: unknown): void {
    this.hasFailed ||= ExchangeError.from(error).code === 'CONNECTION_FORCED'
  }

  title(kind: 'queue' | 'exchange', name: string): string {
    return titleOf(kind, { virtualHost: this.virtualHost, name })
  }

  /** Checks the permission, and returns the resource name. */
  authorize(operation: AclOperation, name: string): string {
    const { access } = this.context
    if (!name.isWellFormed()) throw new ExchangeError('PRECONDITION_FAILED', 'the name of a queue or an exchange must be UTF-8')
    const resource = resourceOf(this.virtualHost, name)
    if (operation !== 'create' || !access.allows('create', 'cluster', CLUSTER_NAME)) access.check(operation, 'topic', resource)
    return resource
  }

  /** Receiving from a durable queue, or purging it, needs the same permissions as in the other protocols. */
  authorizeGroup(operation: 'read' | 'delete', { resource, node }: StoredQueue): void {
    this.context.access.check('read', 'topic', resource)
    if (node === undefined) this.context.access.check(operation, 'group', queueNameOf(resource).group)
  }

  /** Throws if the queue is exclusive to another session. */
  findQueue(operation: AclOperation, name: string): LiveQueue | undefined {
    const stored = findQueue(this.broker.view.image, this.authorize(operation, name))
    if (stored !== undefined && stored.session !== '' && stored.session !== this.id) throw this.locked(name)
    return stored && this.node.queueOf(stored)
  }

  queue(operation: AclOperation, name: string): LiveQueue {
    const queue = this.findQueue(operation, name)
    if (queue === undefined) throw new ExchangeError('NOT_FOUND', `no ${this.title('queue', name)}`)
    return queue
  }

  findExchange(operation: AclOperation, name: string): Exchange | undefined {
    if (name === '') throw new ExchangeError('ACCESS_REFUSED', 'operation not permitted on the default exchange')
    return findExchange(this.broker.view.image, this.authorize(operation, name))
  }

  exchange(operation: AclOperation, name: string): Exchange {
    const exchange = this.findExchange(operation, name)
    if (exchange === undefined) throw new ExchangeError('NOT_FOUND', `no ${this.title('exchange', name)}`)
    return exchange
  }

  /** The error of a write to `queue`. A publisher may reach a queue that it may not describe, and then learns only the kind of error. */
  visibleError({ stored }: LiveQueue, cause: unknown): Error {
    const error = cause instanceof ExchangeError ? cause : TidemarkError.from(cause)
    if (this.context.access.allows('describe', 'topic', stored.resource)) return error
    const message = `a queue that the user may not describe did not store the message (${error.code})`
    if (error instanceof ExchangeError) return new ExchangeError(error.code, message, { cause })
    return new TidemarkError(error.code, message, { cause, retriable: error.retriable, outcome: error.outcome })
  }

  locked(name: string): ExchangeError {
    const cause = 'another connection has declared it, or its exclusive flag differs'
    return new ExchangeError('RESOURCE_LOCKED', `cannot obtain exclusive access to locked ${this.title('queue', name)}: ${cause}`)
  }

  checkNotReserved(kind: 'queue' | 'exchange', name: string): void {
    if (name.startsWith('amq.')) throw new ExchangeError('ACCESS_REFUSED', `${kind} name '${name}' contains reserved prefix 'amq.*'`)
  }

  async audit(change: Change, apply: () => Promise<void>): Promise<void> {
    const { audit } = this.broker
    try {
      await apply()
      audit?.changed(this.context, change)
    } catch (error) {
      const possible = error instanceof ExchangeError ? undefined : afterFailure(change, error)
      if (possible !== undefined) audit?.changed(this.context, possible)
      throw error
    }
  }
}
