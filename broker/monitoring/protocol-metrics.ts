/** Metrics for connections by protocol, TLS certificates, and Kafka requests by API. */
import type { Broker } from '../broker.ts'
import type { KafkaApiCounters } from '../limits/counters.ts'
import { histogramLines } from '../transport/http/histogram.ts'
import { sqsLines } from '../transport/http/sqs-metrics.ts'
import { throttleLines } from '../partitions/monitoring.ts'

interface Family {
  readonly name: string
  readonly help: string
  readonly read: (counters: KafkaApiCounters) => number
}

const FAMILIES: readonly Family[] = [
  { name: 'tidemark_kafka_requests_total', help: 'Kafka requests completed', read: ({ latency }) => latency.count },
  {
    name: 'tidemark_kafka_requests_failed_total',
    help: 'Kafka requests whose response contains an error, even for a single partition',
    read: ({ failedCount }) => failedCount,
  },
  {
    name: 'tidemark_kafka_received_bytes_total',
    help: 'Bytes of Kafka requests received',
    read: ({ receivedBytes }) => receivedBytes,
  },
  { name: 'tidemark_kafka_sent_bytes_total', help: 'Bytes of Kafka responses sent', read: ({ sentBytes }) => sentBytes },
]

const LATENCY = 'tidemark_kafka_request_latency_seconds'

function gauge(name: string, help: string, value: string): string[] {
  return [`# HELP ${name} ${help}`, `# TYPE ${name} gauge`, `${name} ${value}`]
}

/**
 * Renders the connection, certificate, replication throttle and Kafka request metrics. A Kafka API has series only once a client has used
 * it. There are only a few dozen APIs, so the cardinality is bounded.
 */
export function renderProtocolMetrics({ status, counters, partitions }: Broker): string {
  const connections = 'tidemark_node_protocol_connections'
  const lines = [`# HELP ${connections} Open connections by protocol`, `# TYPE ${connections} gauge`]
  for (const [protocol, count] of Object.entries(status.portStats().protocols))
    lines.push(`${connections}{protocol="${protocol}"} ${count}`)
  const certificateStatus = status.certificate()
  if (certificateStatus !== undefined) {
    lines.push(
      ...gauge(
        'tidemark_node_certificate_days_left',
        'Days until the certificate chain of the node expires',
        certificateStatus.daysLeft.toFixed(2),
      ),
    )
    lines.push(
      ...gauge('tidemark_node_certificate_warnings', 'Certificate warnings listed in /healthz', String(certificateStatus.warnings.length)),
    )
    lines.push(...gauge('tidemark_node_tls_connections', 'Open connections that use TLS', String(status.portStats().tlsCount)))
  }
  lines.push(...throttleLines(partitions.throttles), ...sqsLines(counters))
  const apis = [...counters.kafka]
  if (apis.length === 0) return `${lines.join('\n')}\n`
  for (const { name, help, read } of FAMILIES) {
    lines.push(`# HELP ${name} ${help}`, `# TYPE ${name} counter`)
    for (const [api, one] of apis) lines.push(`${name}{api="${api}"} ${read(one)}`)
  }
  lines.push(
    `# HELP ${LATENCY} Time from receiving a Kafka request to its response, including the time that a Fetch waits for records`,
    `# TYPE ${LATENCY} histogram`,
  )
  for (const [api, { latency }] of apis) lines.push(...histogramLines(LATENCY, latency, `api="${api}"`))
  return `${lines.join('\n')}\n`
}
