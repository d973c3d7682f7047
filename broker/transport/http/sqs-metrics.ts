/** Metrics of the SQS API. An action has series only once a client has used it. */
import type { Counters, RequestCounters } from '../../limits/counters.ts'
import { histogramLines } from './histogram.ts'
import { counter, type Family, familyLines } from '../../telemetry/metrics.ts'

const FAMILIES: readonly Family<readonly [action: string, counters: RequestCounters]>[] = [
  { name: 'tidemark_sqs_requests_total', help: 'SQS requests completed', type: 'counter', read: ([, { latency }]) => latency.count },
  {
    name: 'tidemark_sqs_requests_failed_total',
    help: 'SQS requests that failed, even for a single entry',
    type: 'counter',
    read: ([, { failedCount }]) => failedCount,
  },
]

const LATENCY = 'tidemark_sqs_request_latency_seconds'

export function sqsLines({ sqs, sqsStaleReceiptCount }: Counters): string[] {
  return [
    ...familyLines(FAMILIES, [...sqs], ([action]) => ({ action })),
    ...counter('tidemark_sqs_stale_receipts_total', 'SQS deletions and visibility changes that had no effect', sqsStaleReceiptCount),
    `# HELP ${LATENCY} Time from receiving an SQS request to its response, including long polls`,
    `# TYPE ${LATENCY} histogram`,
    ...[...sqs].flatMap(([action, { latency }]) => histogramLines(LATENCY, latency, `action="${action}"`)),
  ]
}
