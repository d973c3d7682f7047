/** The requests of one open transaction to its coordinator: heartbeats, the commit and the abort. */
import { isConnectFailure } from '../../protocol/grpc/error-wire.ts'
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import type { EndTransactionResponse, ParticipantSet } from '../../protocol/gen/tidemark/v1/transactions.ts'
import { TRANSACTION_HEARTBEAT_MS } from '../../protocol/transactions/limits.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { CallControl, ClusterClient } from '../cluster-client.ts'
import type { TransactionIdentity } from './enlistment.ts'
import type { TransactionalProducer } from './producer-pool.ts'

/** The timeout of one `EndTransaction` request. It allows for a durable write and the coordinator's wait for the markers. */
const END_ATTEMPT_TIMEOUT_MS = 3000

/** How long an abort is retried. If it fails, the coordinator aborts the transaction when the heartbeats stop. */
const ABORT_TIMEOUT_MS = 3000

/** Errors that guarantee that the request that received them did not commit the transaction. */
const NOT_COMMITTED: ReadonlySet<ErrorCode> = new Set([
  'CONCURRENT_TRANSACTIONS',
  'INVALID_PRODUCER_ID_MAPPING',
  'UNAUTHENTICATED',
  'TOPIC_AUTHORIZATION_FAILED',
  'GROUP_AUTHORIZATION_FAILED',
  'TRANSACTIONAL_ID_AUTHORIZATION_FAILED',
  'UNSUPPORTED',
])

/** Heartbeat errors after which the transaction cannot commit. */
const ENDED: ReadonlySet<ErrorCode> = new Set(['TRANSACTION_ABORTED', 'INVALID_PRODUCER_ID_MAPPING', 'PRODUCER_FENCED'])

export class CoordinatorCalls {
  readonly identity: TransactionIdentity
  /** True if a commit request has failed in a way that leaves its effect unknown. */
  mayBeCommitted = false
  readonly #client: ClusterClient
  readonly #heartbeats: Timer
  /** The coordinator. After a failed request it is undefined, and requests go to any node, which forwards them. */
  #nodeId: number | undefined

  /** Starts the heartbeats. `onEnded` is called if one of them finds that the transaction is no longer open. */
  constructor(client: ClusterClient, { producerId, epoch, coordinatorId }: TransactionalProducer, onEnded: (error: TidemarkError) => void) {
    this.identity = { producerId, epoch }
    this.#client = client
    this.#nodeId = coordinatorId
    this.#heartbeats = client.runtime.timers.every(
      TRANSACTION_HEARTBEAT_MS,
      () => void this.heartbeat().then((error) => error && onEnded(error)),
    )
  }

  /** Sends a heartbeat. Returns the reason if the transaction is no longer open, and ignores other failures. */
  async heartbeat(): Promise<TidemarkError | undefined> {
    try {
      await this.#client.call('heartbeatTransaction', this.identity, {
        nodeId: this.#nodeId,
        timeoutMs: TRANSACTION_HEARTBEAT_MS,
        onFailure: () => (this.#nodeId = undefined),
      })
      return undefined
    } catch (caught) {
      const error = TidemarkError.from(caught)
      return ENDED.has(error.code) ? error : undefined
    }
  }

  /** Requests the commit, with retries until the client's request timeout. */
  commit(participants: ParticipantSet[]): Promise<EndTransactionResponse> {
    return this.#end(true, participants, {
      onFailure: (error) => {
        this.#nodeId = undefined
        if (!NOT_COMMITTED.has(error.code) && !isConnectFailure(error)) this.mayBeCommitted = true
      },
    })
  }

  /** Rejects with `INVALID_TXN_STATE` if the transaction has committed. */
  abort(participants: ParticipantSet[]): Promise<EndTransactionResponse> {
    return this.#end(false, participants, { timeoutMs: Math.min(ABORT_TIMEOUT_MS, this.#client.requestTimeoutMs) })
  }

  stopHeartbeats(): void {
    this.#heartbeats.cancel()
  }

  #end(commit: boolean, participants: ParticipantSet[], control: CallControl): Promise<EndTransactionResponse> {
    const request = { ...this.identity, commit, participants }
    return this.#client.call('endTransaction', request, {
      ...control,
      nodeId: this.#nodeId,
      attemptTimeoutMs: END_ATTEMPT_TIMEOUT_MS,
      isRepeatable: true,
    })
  }
}
