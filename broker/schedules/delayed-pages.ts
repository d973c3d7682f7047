/** Builds pages of delayed records within their limits, and merges the pages of several shards. Pure. */
import type { ListDelayedRecordsResponse, PendingRecord } from '../../protocol/gen/tidemark/v1/schedules.ts'
import type { Sent } from '../records/method.ts'
import { compareIds, parseId } from './delayed-id.ts'

const PAGE_BYTES_MAX = 1024 * 1024

/**
 * Estimated encoding overhead in a response. For a record it covers the id, the times and the protobuf field tags; for a header, the field
 * tags.
 */
const RECORD_OVERHEAD_BYTES = 96
const HEADER_OVERHEAD_BYTES = 16

export class PageBuilder {
  readonly records: Sent<PendingRecord>[] = []
  readonly #limit: number
  #bytes = 0

  constructor(limit: number) {
    this.#limit = limit
  }

  /** Adds a record to the page, or returns false if the page is full. The first record is added regardless of its size. */
  add(pending: Sent<PendingRecord>): boolean {
    const { key, value, headers = [] } = pending.record ?? {}
    this.#bytes += RECORD_OVERHEAD_BYTES + (key?.length ?? 0) + (value?.length ?? 0)
    for (const header of headers) this.#bytes += HEADER_OVERHEAD_BYTES + Buffer.byteLength(header.name) + (header.value?.length ?? 0)
    if (this.records.length === this.#limit || (this.records.length > 0 && this.#bytes > PAGE_BYTES_MAX)) return false
    this.records.push(pending)
    return true
  }

  /** Returns the page with a cursor after its last record, for use when more records follow. */
  truncated(): Sent<ListDelayedRecordsResponse> {
    return { records: this.records, nextCursor: this.records.at(-1)?.id ?? '' }
  }
}

/**
 * Merges one page from each shard into a single sorted page. The result ends at the earliest cursor that any shard returned, because that
 * shard's next record may sort before the other shards' later records.
 */
export function mergePages(pages: Sent<ListDelayedRecordsResponse[]>, limit: number): Sent<ListDelayedRecordsResponse> {
  const cursors = pages.map(({ nextCursor }) => nextCursor).filter((cursor) => cursor !== '')
  const [nextCursor = ''] = cursors.sort((a, b) => compareIds(parseId(a), parseId(b)))
  const end = nextCursor === '' ? undefined : parseId(nextCursor)
  const merged = pages
    .flatMap(({ records }) => records.map((record) => ({ id: parseId(record.id), record })))
    .filter(({ id }) => end === undefined || compareIds(id, end) <= 0)
    .sort((a, b) => compareIds(a.id, b.id))
  const page = new PageBuilder(limit)
  return merged.every(({ record }) => page.add(record)) ? { records: page.records, nextCursor } : page.truncated()
}
