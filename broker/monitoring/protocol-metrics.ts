/** The metrics of connections, certificates, quotas, auditing, and Kafka and SQS requests. The transports only update counters. */
import type { AccessServices } from '../access/services.ts'
import { labelled, type Metrics, unlabelled, unlessEmpty } from '../telemetry/metrics.ts'
import type { NodeStatus } from './node-status.ts'

export const METRICS: Metrics<AccessServices & { readonly status: NodeStatus }> = [
  unlabelled([
    { name: 'tidemark_node_connections', help: 'Open connections', read: (broker) => broker.status.portStats().connectionCount },
    {
      name: 'tidemark_node_connections_refused_total',
      help: 'Connections refused because the connection limit was reached',
      type: 'counter',
      read: (broker) => broker.status.portStats().refusedCount,
    },
    {
      name: 'tidemark_node_connections_refused_by_address_total',
      help: 'Connections refused because the per-address connection limit was reached',
      type: 'counter',
      read: (broker) => broker.status.portStats().refusedByAddressCount,
    },
    {
      name: 'tidemark_node_connections_unknown_total',
      help: 'Connections closed because their protocol was not recognized',
      type: 'counter',
      read: (broker) => broker.status.portStats().unknownCount,
    },
    {
      name: 'tidemark_node_tls_connections',
      help: 'Open connections that use TLS',
      read: ({ status }) => status.certificate() && status.portStats().tlsCount,
    },
    {
      name: 'tidemark_node_certificate_days_left',
      help: 'Days until the certificate chain of the node expires',
      read: ({ status }) => status.certificate()?.daysLeft.toFixed(2),
    },
    {
      name: 'tidemark_node_certificate_warnings',
      help: 'Certificate warnings listed in /healthz',
      read: ({ status }) => status.certificate()?.warnings.length,
    },
    {
      name: 'tidemark_quota_waits_total',
      help: 'Produce and fetch requests that were throttled by a quota',
      type: 'counter',
      read: (broker) => broker.quotas.throttledCount,
    },
    {
      name: 'tidemark_audit_dropped_total',
      help: 'Audit records that could not be written to the audit topic and appear only in the node log',
      type: 'counter',
      read: (broker) => broker.audit?.droppedCount ?? 0,
    },
  ]),
  labelled(
    ({ status }) => Object.entries(status.portStats().protocols).map(([protocol, count]) => ({ protocol, count })),
    ['protocol'],
    [{ name: 'tidemark_node_protocol_connections', help: 'Open connections by protocol', read: ({ count }) => count }],
  ),
  labelled(
    ({ counters }) => unlessEmpty([...counters.kafka].map(([api, requests]) => ({ api, requests }))),
    ['api'],
    [
      {
        name: 'tidemark_kafka_requests_total',
        help: 'Kafka requests completed',
        type: 'counter',
        read: ({ requests }) => requests.latency.count,
      },
      {
        name: 'tidemark_kafka_requests_failed_total',
        help: 'Kafka requests whose response contains an error, even for a single partition',
        type: 'counter',
        read: ({ requests }) => requests.failedCount,
      },
      {
        name: 'tidemark_kafka_received_bytes_total',
        help: 'Bytes of Kafka requests received',
        type: 'counter',
        read: ({ requests }) => requests.receivedBytes,
      },
      {
        name: 'tidemark_kafka_sent_bytes_total',
        help: 'Bytes of Kafka responses sent',
        type: 'counter',
        read: ({ requests }) => requests.sentBytes,
      },
      {
        name: 'tidemark_kafka_request_latency_seconds',
        help: 'Time from receiving a Kafka request to its response, including the time that a Fetch waits for records',
        type: 'histogram',
        read: ({ requests }) => requests.latency,
      },
    ],
  ),
  labelled(
    ({ counters }) => [...counters.sqs].map(([action, requests]) => ({ action, requests })),
    ['action'],
    [
      {
        name: 'tidemark_sqs_requests_total',
        help: 'SQS requests completed',
        type: 'counter',
        read: ({ requests }) => requests.latency.count,
      },
      {
        name: 'tidemark_sqs_requests_failed_total',
        help: 'SQS requests that failed, even for a single entry',
        type: 'counter',
        read: ({ requests }) => requests.failedCount,
      },
      {
        name: 'tidemark_sqs_request_latency_seconds',
        help: 'Time from receiving an SQS request to its response, including long polls',
        type: 'histogram',
        read: ({ requests }) => requests.latency,
      },
    ],
  ),
  unlabelled([
    {
      name: 'tidemark_sqs_stale_receipts_total',
      help: 'SQS deletions and visibility changes that had no effect',
      note: 'If it rises, messages probably run twice: raise the visibility timeout.',
      type: 'counter',
      read: ({ counters }) => counters.sqsStaleReceiptCount,
    },
  ]),
]
