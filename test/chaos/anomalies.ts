/** The anomalies that a history must not contain: those of Jepsen's Kafka workload, and violations of tidemark's other guarantees. */

export const ANOMALIES = {
  'inconsistent-offsets': 'two values at one offset',
  'lost-write': 'a record that was acknowledged or read is missing below the end of the final log',
  'lost-update': 'the latest acknowledged value of a key is missing, and no newer value replaces it',
  'early-deletion': 'a partition retains less data than its retention setting guarantees',
  'lost-change': 'the state of a topic, or a response about it, contradicts the acknowledged changes',
  unseen: 'an acknowledged record is beyond the end of the final log',
  duplicate: 'one value of an idempotent or transactional producer at two offsets',
  'aborted-read': 'a send, commit or transaction that definitely failed is visible',
  phantom: 'a value that was never sent',
  'poll-skip': 'a consumer or a group skips a record',
  'nonmonotonic-poll': 'a consumer rewinds without a new assignment',
  'int-poll-skip': 'a record is skipped within one poll',
  'int-nonmonotonic-poll': 'offsets go back within one poll',
  'nonmonotonic-send': 'a send that began after another was acknowledged got a lower offset',
  'int-nonmonotonic-send': 'the records of an idempotent producer are not in send order',
  'offset-regress': 'a log start offset, end offset or committed offset decreases',
  'double-ownership': 'two members own one partition at the same time',
  'double-lease': 'two workers hold one job at the same time',
  'repeated-job': 'a job is redelivered after its acknowledgement succeeded',
  'lost-job': 'a job was never delivered or never finished',
  'broken-condition': 'a write with if-match is in the log in part, or not at the expected offset',
  'lost-delivery': 'a record never reached the webhook receiver',
  'reordered-delivery': 'the first deliveries of a key reached the webhook receiver out of order',
  'torn-transaction': 'only some records of a transaction are visible',
  'lost-transaction': 'no record of a committed transaction is visible',
  'wrong-balance': 'the balance of an account differs from the sum of its committed transfers',
  'lost-result': 'an effectively-once consumer or worker has no output for one of its inputs',
  'hanging-transaction': 'a transaction is still open long after its client stopped',
  'corrupt-archive': 'the verification of the archive finds a missing or corrupt object',
  'wrong-restore': 'a restored topic or group differs from the original below the archived offsets',
  'lost-copy': 'a route has not copied a matching record',
  'wrong-copy': 'a route has copied a record that does not match, or has changed its value',
  'reordered-copy': 'a route has changed the order of the records of a partition',
  'early-delivery': 'a delayed record or the run of a schedule arrives before it is due',
  'wrong-run': 'a schedule skips a run, or runs out of order or at a time that its cron expression does not match',
  'changed-outcome': 'the reported outcome of a job or a step changes',
  'wrong-outcome': 'the outcome of a job matches neither what a worker returned nor the result of its cancellation',
  'stale-table': 'a table misses its own write, or does not converge to its topic',
  'unmarked-redelivery': 'an AMQP message is delivered again without the redelivered flag',
  'acl-bypass': 'a request that an ACL forbids succeeds',
  'idle-workload': 'a workload of a run with --all-features did no work',
  'server-error': 'an HTTP response has status 500',
  'realtime-lag': 'a consumer has not received a record long after its acknowledgement, in a healthy cluster',
  stall: 'no progress after all faults were healed',
  'degraded-service': 'clients stall or stay slow during a lasting fault of one node or link',
  'wrong-health': 'health or readiness does not identify the node with a lasting fault',
  'unexpected-end': 'a process exited without being stopped, or not as requested',
  'wrong-error': 'a client or an operation failed with an error that no fault explains',
} as const

export type AnomalyKind = keyof typeof ANOMALIES

export interface Anomaly {
  readonly kind: AnomalyKind
  readonly what: string
}
