/**
 * The interface between client logic and the network. `grpc-transport.ts` is the production implementation; simulations and tests provide
 * their own.
 */
import type { MessageStream, StreamEvents } from '../../protocol/grpc/message-stream.ts'
import type { CLIENT_SERVICES } from '../../protocol/gen/client-services.ts'
import type { WorkRequest, WorkResponse } from '../../protocol/gen/tidemark/v1/queues.ts'
import type {
  FetchRequestMessage,
  FetchResponseMessage,
  ProduceRequestMessage,
  ProduceResponseMessage,
} from '../../protocol/grpc/log-codec.ts'
import type { DefinitionOf, RequestOf, ResponseOf } from '../../protocol/grpc/service-table.ts'

type Service = (typeof CLIENT_SERVICES)[keyof typeof CLIENT_SERVICES]

/** The unary `produce` and `fetch` are omitted, because the client uses streams for them. */
type CallName = Exclude<Service['calls'][number], 'produce' | 'fetch'>

/** The request and response types of all unary calls, by method name. */
export type UnaryCalls = { [Name in CallName]: [RequestOf<DefinitionOf<Service>, Name>, ResponseOf<DefinitionOf<Service>, Name>] }

/** The maximum number of partitions that a node accepts in one request. */
export const PARTITIONS_PER_REQUEST_MAX = 10_000

/** Splits a list into parts that fit into one request each. */
export function inRequests<T>(items: readonly T[], max: number = PARTITIONS_PER_REQUEST_MAX): readonly T[][] {
  return Array.from({ length: Math.ceil(items.length / max) }, (_, at) => items.slice(at * max, (at + 1) * max))
}

export interface CallOptions {
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
  /** The value of the `authorization` header: `Bearer` and a token. */
  readonly authorization?: string | undefined
  /** Marks an admin change. Its error has the outcome `indeterminate` if the node reports that it may have applied a part of the change. */
  readonly isChange?: boolean | undefined
}

export type { MessageStream, StreamEvents }

/** The connection to one node. Connects on first use and reconnects as needed. */
export interface Connection {
  call<Name extends keyof UnaryCalls>(name: Name, request: UnaryCalls[Name][0], options: CallOptions): Promise<UnaryCalls[Name][1]>
  openProduce(events: StreamEvents<ProduceResponseMessage>, authorization?: string): MessageStream<ProduceRequestMessage>
  openFetch(events: StreamEvents<FetchResponseMessage>, authorization?: string): MessageStream<FetchRequestMessage>
  openWork(events: StreamEvents<WorkResponse>, authorization?: string): MessageStream<WorkRequest>
}

export interface Transport {
  /** Returns the cached connection to `host:port`, or creates it. Throws `CLOSED` after `close`. */
  connection(address: string): Connection
  close(): void
}
