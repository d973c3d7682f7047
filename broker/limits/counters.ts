/** The node's counters for `/metrics`. They are plain fields, because they are updated on every request. */
import { UndecodableValues } from './undecodable-values.ts'

/** Upper bounds of the latency buckets, in milliseconds. One more bucket holds everything above. */
export const LATENCY_BUCKETS_MS: readonly number[] = [0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 10_000]

/** A histogram with fixed buckets; observing allocates nothing. */
export class LatencyHistogram {
  /** The number of observations per bucket, not cumulative. */
  readonly counts: Float64Array = new Float64Array(LATENCY_BUCKETS_MS.length + 1)
  sumMs = 0
  count = 0

  observe(ms: number): void {
    let bucket = 0
    while (bucket < LATENCY_BUCKETS_MS.length && ms > (LATENCY_BUCKETS_MS[bucket] as number)) bucket++
    this.counts[bucket] = (this.counts[bucket] as number) + 1
    this.sumMs += ms
    this.count++
  }
}

export class CompactionCounters {
  runCount = 0
  failedCount = 0
  readBytes = 0
  writtenBytes = 0
  removedRecordCount = 0
  totalMs = 0
}

/** Statistics of one type of request. */
export class RequestCounters {
  failedCount = 0
  readonly latency: LatencyHistogram = new LatencyHistogram()
}

export class KafkaApiCounters extends RequestCounters {
  receivedBytes = 0
  sentBytes = 0
}

export class Counters {
  producedBytes = 0
  producedBatchCount = 0
  producedRecordCount = 0
  produceFailedCount = 0
  backlogRefusedCount = 0
  schemaRefusedCount = 0
  fetchedBytes = 0
  followerFetchedBytes = 0
  coldReadCount = 0
  retentionDeletedSegmentCount = 0
  readonly compaction: CompactionCounters = new CompactionCounters()
  scrubbedBytes = 0
  scrubPassCount = 0
  readonly undecodable: UndecodableValues = new UndecodableValues()
  readonly produceLatency: LatencyHistogram = new LatencyHistogram()
  /** Request statistics of the Kafka protocol, keyed by API name. */
  readonly kafka: Map<string, KafkaApiCounters> = new Map()
  /** Request statistics of the SQS API, keyed by action. */
  readonly sqs: Map<string, RequestCounters> = new Map()
  sqsStaleReceiptCount = 0
}
