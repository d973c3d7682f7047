/** Collects one page of a sorted listing from the leaders of many partitions, and reports the partitions that could not be queried. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { TopicPartitions } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import type { UnavailablePartitions } from '../../../protocol/gen/tidemark/v1/transaction_admin.ts'
import { fromErrorDetail, toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import type { TopicPartition } from '../../../protocol/naming/ids.ts'
import { checkRange } from '../../limits/request-checks.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { Sent } from '../../records/method.ts'
import type { RemoteNode } from '../../records/remote-node.ts'
import type { Caller, Router } from '../../records/router.ts'

export const PAGE_ROWS_MAX = 10_000
const PAGE_ROWS_DEFAULT = 1000

/** Maximum size of a page's rows. Fits into the default message limit of gRPC clients. */
const PAGE_BYTES = 3 * 1024 * 1024

/** How long to wait for another node. */
const TIMEOUT_MS = 3000

/** How long to retry unavailable partitions. This covers a planned leader change, but does not wait for a failover. */
const RETRY_MS = 1000

export interface PageRequest {
  /** The maximum number of rows. 0 selects the default. */
  readonly limit: number
  /** The page starts after the row with this key. */
  readonly pageToken: string
}

export interface Page<Row> {
  readonly transactions: readonly Row[]
  /** The key of the last row if more rows follow, otherwise empty. */
  readonly nextPageToken: string
  readonly unavailable: Sent<UnavailablePartitions[]>
}

export interface Listing<Row> {
  /** The sort key, which is unique and not empty. */
  keyOf(row: Row): string
  /** An upper bound of the row's encoded size. */
  bytesOf(row: Row): number
  /** The rows of one partition. Throws unless this node can serve it. */
  local(partition: TopicPartition): Iterable<Row>
  remote(node: RemoteNode, topics: readonly TopicPartitions[]): Promise<Page<Row>>
}

interface Failure extends TopicPartition {
  readonly error: TidemarkError
}

export async function collectPage<Row>(
  caller: Caller,
  { router, view }: Pick<NodeServices, 'view'> & { readonly router: Router },
  partitions: readonly TopicPartition[],
  request: PageRequest,
  listing: Listing<Row>,
): Promise<Page<Row>> {
  const pages: Page<Row>[] = []
  let failures: Failure[] | undefined
  const fromLeader = async ([nodeId, led]: [number, TopicPartition[]]): Promise<Failure[]> => {
    try {
      const page = await router.toNode(caller, nodeId, {
        kind: 'read',
        timeoutMs: TIMEOUT_MS,
        local: () => localPage(led, request, listing),
        remote: (node) => listing.remote(node, byTopic(led)),
      })
      pages.push(page)
      return page.unavailable.flatMap(failuresOf)
    } catch (caught) {
      const error = TidemarkError.from(caught)
      return led.map((partition) => ({ ...partition, error }))
    }
  }
  const attempt = async (): Promise<void> => {
    const failed = (await Promise.all(Array.from(router.byLeader<TopicPartition>(failures ?? partitions), fromLeader))).flat()
    // A topic that was deleted meanwhile has no rows. Only the node that the client has called decides that.
    failures = failed.filter(({ topic }) => caller.isForwarded === true || view.image.topics.has(topic))
    const retriable = failures.find(({ error }) => error.retriable)
    if (retriable !== undefined) throw retriable.error
  }
  await router.retry(caller, RETRY_MS, attempt).catch((error: unknown) => {
    if (failures === undefined) throw error
  })
  return { ...mergePages(pages, request, listing), unavailable: byCode(failures ?? []) }
}

export function checkPageRequest({ limit }: PageRequest): void {
  checkRange('limit', limit, 0, PAGE_ROWS_MAX)
}

function localPage<Row>(led: readonly TopicPartition[], request: PageRequest, listing: Listing<Row>): Page<Row> {
  const failures: Failure[] = []
  const rows = led.flatMap((partition) => {
    try {
      return [...listing.local(partition)]
    } catch (error) {
      failures.push({ ...partition, error: TidemarkError.from(error) })
      return []
    }
  })
  return { ...firstPage(rows, request, listing), unavailable: byCode(failures) }
}

type Rows<Row> = Omit<Page<Row>, 'unavailable'>

/** Merges the pages of several nodes. The result ends no later than the first page that was cut, so that it skips no row. */
function mergePages<Row>(pages: readonly Page<Row>[], request: PageRequest, listing: Listing<Row>): Rows<Row> {
  const [end] = pages.flatMap(({ nextPageToken }) => nextPageToken || []).sort()
  const rows = pages.flatMap(({ transactions }) => transactions).filter((row) => end === undefined || listing.keyOf(row) <= end)
  const { transactions, nextPageToken } = firstPage(rows, request, listing)
  return { transactions, nextPageToken: nextPageToken || (end ?? '') }
}

function firstPage<Row>(rows: readonly Row[], { limit, pageToken }: PageRequest, listing: Listing<Row>): Rows<Row> {
  const sorted = rows
    .map((row) => ({ row, key: listing.keyOf(row) }))
    .filter(({ key }) => key > pageToken)
    .sort((a, b) => (a.key < b.key ? -1 : 1))
  const transactions: Row[] = []
  let [bytes, lastKey] = [0, '']
  for (const { row, key } of sorted) {
    bytes += listing.bytesOf(row)
    const isFull = transactions.length === (limit || PAGE_ROWS_DEFAULT) || (transactions.length > 0 && bytes > PAGE_BYTES)
    if (isFull) return { transactions, nextPageToken: lastKey }
    transactions.push(row)
    lastKey = key
  }
  return { transactions, nextPageToken: '' }
}

function byCode(failures: readonly Failure[]): UnavailablePartitions[] {
  const groups = Map.groupBy(failures, ({ error }) => error.code).values()
  return Array.from(groups, (same) => ({ error: toErrorDetail(same[0]?.error), topics: byTopic(same) }))
}

function byTopic(partitions: readonly TopicPartition[]): TopicPartitions[] {
  return Array.from(
    Map.groupBy(partitions, ({ topic }) => topic),
    ([topic, same]) => ({ topic, partitions: same.map(({ partition }) => partition).sort((a, b) => a - b) }),
  )
}

function failuresOf({ error: detail, topics }: Sent<UnavailablePartitions>): Failure[] {
  const error = fromErrorDetail(detail) ?? new TidemarkError('INTERNAL')
  return topics.flatMap(({ topic, partitions }) => partitions.map((partition) => ({ topic, partition, error })))
}
