/** The metrics of produce and fetch requests, and of filters that cannot decode values. */
import type { PartitionServices } from '../partitions/services.ts'
import { labelled, type Metrics, unlabelled, unlessEmpty } from '../telemetry/metrics.ts'

export const METRICS: Metrics<PartitionServices> = [
  unlabelled([
    {
      name: 'tidemark_produce_bytes_total',
      help: 'Bytes of record batches appended',
      type: 'counter',
      read: (broker) => broker.counters.producedBytes,
    },
    {
      name: 'tidemark_produce_batches_total',
      help: 'Record batches appended',
      type: 'counter',
      read: (broker) => broker.counters.producedBatchCount,
    },
    {
      name: 'tidemark_produce_records_total',
      help: 'Records appended',
      type: 'counter',
      read: (broker) => broker.counters.producedRecordCount,
    },
    {
      name: 'tidemark_produce_failed_total',
      help: 'Batches rejected or not acknowledged',
      type: 'counter',
      read: (broker) => broker.counters.produceFailedCount,
    },
    {
      name: 'tidemark_schema_refused_total',
      help: 'Records refused because of schema.required',
      note: 'Retries count again.',
      type: 'counter',
      read: (broker) => broker.counters.schemaRefusedCount,
    },
    {
      name: 'tidemark_produce_inflight_bytes',
      help: 'Bytes of batches not yet acknowledged',
      read: (broker) => broker.produceBudget.usedBytes,
    },
    {
      name: 'tidemark_produce_inflight_limit_bytes',
      help: 'Limit on the bytes of batches not yet acknowledged',
      read: (broker) => broker.produceBudget.maxBytes,
    },
    {
      name: 'tidemark_produce_refused_total',
      help: 'Batches rejected because the limit on in-flight bytes was reached',
      type: 'counter',
      read: (broker) => broker.produceBudget.refusedCount,
    },
    {
      name: 'tidemark_produce_latency_seconds',
      help: 'Time from receiving a batch to acknowledging it',
      type: 'histogram',
      read: (broker) => broker.counters.produceLatency,
    },
    {
      name: 'tidemark_fetch_bytes_total',
      help: 'Bytes of record batches read by consumers',
      type: 'counter',
      read: (broker) => broker.counters.fetchedBytes,
    },
    {
      name: 'tidemark_fetch_follower_bytes_total',
      help: 'Bytes of record batches that consumers read from follower replicas on this node',
      type: 'counter',
      read: (broker) => broker.counters.followerFetchedBytes,
    },
    {
      name: 'tidemark_fetch_cold_reads_total',
      help: 'Reads that the tail cache could not serve',
      type: 'counter',
      read: (broker) => broker.counters.coldReadCount,
    },
    { name: 'tidemark_fetch_parked', help: 'Fetches waiting for records', read: (broker) => broker.purgatory.parkedCount },
    {
      name: 'tidemark_fetch_unsent_bytes',
      help: 'Bytes of responses not yet written to the socket',
      read: (broker) => broker.responseMemory.usedBytes,
    },
    {
      name: 'tidemark_read_memory_bytes',
      help: 'Bytes of decoded records that count against limits.read_memory',
      read: (broker) => broker.readMemory.budget.usedBytes,
    },
    {
      name: 'tidemark_read_memory_refused_total',
      help: 'Reads rejected with BUSY because limits.read_memory was exhausted',
      type: 'counter',
      read: (broker) => broker.readMemory.budget.refusedCount,
    },
    {
      name: 'tidemark_read_memory_disconnects_total',
      help: 'Slow clients that were disconnected because other readers needed their share of limits.read_memory',
      type: 'counter',
      read: (broker) => broker.readMemory.disconnectedCount,
    },
  ]),
  labelled(
    ({ counters }, { isShown }) => unlessEmpty(counters.undecodable.all.filter(({ topic }) => isShown(topic))),
    ['kind', 'group', 'topic'],
    [
      {
        name: 'tidemark_filter_undecodable_total',
        help: 'Records that a filter skipped because their values are not JSON objects or arrays',
        type: 'counter',
        read: ({ count }) => count,
      },
    ],
  ),
]
