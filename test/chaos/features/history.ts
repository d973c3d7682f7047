/**
 * The history entries of the workloads that `--all-features` adds. One process runs several of them. Each workload writes its own history
 * file, such as `feature-delays-writer.3`, because entries do not name their topic.
 */
import type { At, Entry } from '../history.ts'

export const WORKLOADS = ['archive', 'routes', 'delays', 'schedule', 'results', 'workflows', 'ledger', 'table', 'acl', 'amqp'] as const
export type Workload = (typeof WORKLOADS)[number]

/** A committed record of a route's source. `origin` has the format of the `tidemark-route-origin` header. */
export type RouteInput = readonly [origin: string, value: string, isMatch: boolean]
export type RouteCopy = readonly [origin: string, value: string, targetPartition: number]

export type FeatureEvent =
  /** Marks a run in which every workload must have done work. */
  | { readonly op: 'all-features' }
  /** A request failed. */
  | { readonly op: 'error'; readonly error: string; readonly why: string }
  /** A reader received this many records that were no longer on the leader's disk. */
  | { readonly op: 'archive-read'; readonly records: number }
  | { readonly op: 'verified'; readonly bytes: number; readonly problems: readonly string[] }
  /** The digests of a topic or of a group's offsets, in the original cluster and in the restored one. */
  | { readonly op: 'restored'; readonly subject: string; readonly records: number; readonly original: string; readonly restored: string }
  /** The final read of a route's source and target, in offset order within each partition. */
  | { readonly op: 'routed'; readonly route: string; readonly inputs: readonly RouteInput[]; readonly copies: readonly RouteCopy[] }
  /** A client starts to cancel the delayed record with this value, or the job at this position. */
  | { readonly op: 'cancel'; readonly type: 'invoke'; readonly target: string }
  /** The cancellation has a definite result. Without this entry, its outcome is unknown. */
  | { readonly op: 'cancel'; readonly type: 'ok'; readonly target: string; readonly isCancelled: boolean }
  /** A job was submitted. */
  | { readonly op: 'submitted'; readonly at: At }
  /** A worker's handler is about to return `result`, or to reject the job with `result` as the reason. */
  | { readonly op: 'handled'; readonly at: At; readonly state: 'completed' | 'failed'; readonly result: string }
  /** A job was reported as finished, or in any state by the final read. `result` is the reason if the job has failed. */
  | { readonly op: 'outcome'; readonly at: At; readonly state: string; readonly result: string }
  /** A workflow run was started, has passed the result of its first step to the second, or was found by the final read with this result. */
  | { readonly op: 'run'; readonly type: 'started' | 'replayed' | 'completed' | 'announced'; readonly run: string; readonly result: string }
  /** The final state of a key: its committed entries in the database, their records, and the processor's record for each. */
  | {
      readonly op: 'ledger'
      readonly key: string
      readonly entries: number
      readonly published: readonly number[]
      readonly counted: readonly (readonly [entry: number, count: number])[]
    }
  /** A table write starts. A null value deletes the key. The writes of one key are sequential. */
  | { readonly op: 'table-write'; readonly type: 'invoke'; readonly key: string; readonly value: string | null }
  /** The write has resolved, and `get` then returned `read`. */
  | { readonly op: 'table-write'; readonly type: 'ok'; readonly key: string; readonly read: string | null }
  /** The final contents of a table, of a copy that was built from its `change` events, or of its topic. */
  | { readonly op: 'table'; readonly source: 'table' | 'events' | 'log'; readonly contents: Readonly<Record<string, string>> }
  /** An AMQP message was confirmed. Its value is `CHANNEL:NUMBER`, in the order of publishing. */
  | { readonly op: 'confirmed'; readonly value: string }
  /** An AMQP consumer is about to settle a message that is not a dead letter. */
  | { readonly op: 'consumed'; readonly value: string; readonly isRedelivered: boolean; readonly action: 'ack' | 'requeue' | 'reject' }
  /** The final read of the AMQP queue's topic. */
  | { readonly op: 'enqueued'; readonly messages: readonly string[]; readonly deadLetters: readonly string[] }
  /** The result of a request that an ACL forbids. */
  | { readonly op: 'forbidden'; readonly isDenied: boolean }

export function historyNameOf(workload: Workload, process: string): string {
  return `feature-${workload}-${process.replace(/^feature-/, '')}`
}

export function entriesOf(history: readonly Entry[], workload: Workload): readonly Entry[] {
  const prefix = historyNameOf(workload, '')
  return history.filter(({ process }) => process.startsWith(prefix))
}
