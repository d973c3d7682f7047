/**
 * The client of the transaction model: the requests that it may send next, and how it handles responses. Pure.
 *
 * The client may abort at any time, and commits only when all its batches are acknowledged. It may also stop at any time, because no step
 * is mandatory.
 */
import type { Marker, ProducerEpoch } from '../../../broker/transactions/markers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { TransactionBounds } from './transaction-bounds.ts'
import type { Batch } from './transaction-partitions.ts'

interface Request extends ProducerEpoch {
  readonly transaction: number
}

export interface EndMessage extends Request {
  readonly kind: 'end'
  readonly commit: boolean
  /** The participants, in the protocol of the client library. */
  readonly partitions?: readonly number[]
  /** The connection, in Kafka's classic protocol. */
  readonly connection?: number
}

export interface BatchMessage extends Batch {
  readonly kind: 'batch'
  readonly partition: number
  /** Set once the coordinator has confirmed the partition. */
  readonly number?: number
}

export type Message =
  | BatchMessage
  | EndMessage
  | (Request & { readonly kind: 'add'; readonly partition: number })
  | (Request & { readonly kind: 'init' })
  | (ProducerEpoch & { readonly kind: 'heartbeat' })
  | { readonly kind: 'init by a successor' }
  | { readonly kind: 'marker'; readonly partition: number; readonly marker: Marker }

type Write = 'none' | 'adding' | 'added' | 'sent' | 'acknowledged'

/** What the client knows about one transaction. */
export interface Expectation {
  /** The partitions that the client has included in a commit request. */
  readonly committing: readonly number[]
  readonly told?: 'committed' | 'aborted'
}

export interface Client extends Request {
  readonly phase: 'writing' | 'committing' | 'aborting' | 'initializing' | 'done'
  /** The progress of the current transaction, by partition. */
  readonly writes: readonly Write[]
  /** The next sequence number, by partition. */
  readonly sequences: readonly number[]
  readonly connection: number
  readonly expectations: readonly Expectation[]
}

export interface ClientStep {
  readonly client: Client
  readonly sent: readonly Message[]
}

const NO_WRITES: readonly Write[] = ['none', 'none']
const FIRST_SEQUENCES = [0, 0]

export function firstClient(producerId: number, { firstEpoch, writes }: TransactionBounds): Client {
  const expectations = writes.map(() => ({ committing: [] }))
  const start = { writes: NO_WRITES, sequences: FIRST_SEQUENCES, connection: 0, expectations }
  return { producerId, epoch: firstEpoch, transaction: 0, phase: 'writing', ...start }
}

/** The steps that the client can take without a response. */
export function stepsOf(client: Client, bounds: TransactionBounds): ClientStep[] {
  const { phase, writes, transaction } = client
  if (phase === 'writing') {
    const steps = (bounds.writes[transaction] ?? []).flatMap((partition) => writeSteps(client, partition, bounds))
    if (writes.every((write) => write === 'none')) return steps
    steps.push(end(client, false, bounds))
    if (writes.every((write) => write === 'none' || write === 'acknowledged')) steps.push(end(client, true, bounds))
    return steps
  }
  // A classic client whose end request has timed out sends it again on a new connection.
  const canReconnect = bounds.protocol === 'classic' && client.connection === 0 && (phase === 'committing' || phase === 'aborting')
  return canReconnect ? [end({ ...client, connection: 1 }, phase === 'committing', bounds)] : []
}

/** Handles the successful response to a batch or to a request that adds a partition. */
export function afterWrite(client: Client, { kind, transaction, partition }: Extract<Message, { kind: 'add' | 'batch' }>): Client {
  const [before, after] = kind === 'add' ? (['adding', 'added'] as const) : (['sent', 'acknowledged'] as const)
  const isAwaited = client.phase === 'writing' && client.transaction === transaction && client.writes[partition] === before
  return isAwaited ? { ...client, writes: client.writes.with(partition, after) } : client
}

/** Handles the final response to an end request. Returns undefined if the client is not waiting for it. */
export function afterEnd(
  client: Client,
  { transaction, commit, connection = 0 }: EndMessage,
  result: ProducerEpoch | TidemarkError,
  bounds: TransactionBounds,
): ClientStep | undefined {
  if (client.transaction !== transaction || client.connection !== connection || client.phase !== (commit ? 'committing' : 'aborting'))
    return undefined
  const isClassic = bounds.protocol === 'classic'
  if (!TidemarkError.is(result)) {
    const told = tell(client, commit ? 'committed' : 'aborted')
    // Like Kafka's Java client, take a new epoch if a batch is still in flight. It could otherwise join the next transaction.
    return isClassic && client.writes.includes('sent') ? initialize(told) : { client: nextTransaction(told, result, bounds), sent: [] }
  }
  // In the classic protocol, an error does not identify the transaction, so it leaves the outcome unknown.
  if (isClassic) return initialize(client)
  return commit ? end(tell(client, 'aborted'), false, bounds) : { client: finish(client), sent: [] }
}

/** Handles the final response to an init request. Returns undefined if the client is not waiting for it. */
export function afterInit(
  client: Client,
  request: Request,
  result: ProducerEpoch | TidemarkError,
  bounds: TransactionBounds,
): Client | undefined {
  if (client.phase !== 'initializing' || client.transaction !== request.transaction) return undefined
  return TidemarkError.is(result) ? finish(client) : nextTransaction(client, result, bounds)
}

function writeSteps(client: Client, partition: number, bounds: TransactionBounds): ClientStep[] {
  const { producerId, epoch, transaction, writes, sequences } = client
  const write = writes[partition]
  const request = { producerId, epoch, transaction, partition }
  if (write === 'none' && bounds.protocol === 'classic' && !isOmitted(partition, bounds))
    return [{ client: { ...client, writes: writes.with(partition, 'adding') }, sent: [{ kind: 'add', ...request }] }]
  if (write !== 'none' && write !== 'added') return []
  const sequence = sequences[partition] as number
  const sent: Message[] = [{ kind: 'batch', ...request, sequence }]
  if (bounds.protocol === 'library') sent.push({ kind: 'heartbeat', producerId, epoch })
  return [{ client: { ...client, writes: writes.with(partition, 'sent'), sequences: sequences.with(partition, sequence + 1) }, sent }]
}

function end(client: Client, commit: boolean, bounds: TransactionBounds): ClientStep {
  const { producerId, epoch, transaction, writes, connection } = client
  const { protocol } = bounds
  const isListed = (partition: number): boolean => protocol !== 'library' || !isOmitted(partition, bounds)
  const partitions = writes.flatMap((write, partition) => (write !== 'none' && isListed(partition) ? [partition] : []))
  const details = protocol === 'library' ? { partitions } : protocol === 'classic' ? { connection } : {}
  const expectations = commit ? client.expectations.with(transaction, { committing: partitions }) : client.expectations
  return {
    client: { ...client, phase: commit ? 'committing' : 'aborting', expectations },
    sent: [{ kind: 'end', producerId, epoch, transaction, commit, ...details }],
  }
}

function initialize(client: Client): ClientStep {
  const { producerId, epoch, transaction, expectations } = client
  if (transaction === expectations.length - 1) return { client: finish(client), sent: [] }
  return { client: { ...client, phase: 'initializing' }, sent: [{ kind: 'init', producerId, epoch, transaction }] }
}

function nextTransaction(client: Client, { producerId, epoch }: ProducerEpoch, bounds: TransactionBounds): Client {
  const transaction = client.transaction + 1
  if (transaction === bounds.writes.length) return finish(client)
  const sequences = producerId === client.producerId && epoch === client.epoch ? client.sequences : FIRST_SEQUENCES
  return { ...client, producerId, epoch, transaction, phase: 'writing', writes: NO_WRITES, sequences }
}

/** Keeps only the expectations, so that finished clients with the same expectations are the same state. */
function finish(client: Client): Client {
  return { ...client, producerId: 0, epoch: 0, transaction: 0, phase: 'done', writes: NO_WRITES, sequences: FIRST_SEQUENCES, connection: 0 }
}

function tell(client: Client, told: 'committed' | 'aborted'): Client {
  const { transaction, expectations } = client
  return { ...client, expectations: expectations.with(transaction, { ...(expectations[transaction] as Expectation), told }) }
}

function isOmitted(partition: number, { omitsPartition }: TransactionBounds): boolean {
  return omitsPartition && partition === 1
}
