/** SIGINT and SIGTERM handling for commands that need a graceful shutdown. */
import { EXIT } from './exit-codes.ts'

/**
 * Signals within this window count as one. A single interrupt can be delivered twice, to the process and to its process group, for example
 * by `timeout` or by a wrapper program in a terminal.
 */
const DUPLICATE_SIGNAL_WINDOW_MS = 200

/** The environment variable that marks a supervised node, which stops when the IPC channel to its parent closes. */
export const STOP_WITH_PARENT = '_TIDEMARK_STOP_WITH_PARENT'

/** The steps of `broker/node/quiesce.ts`, in their order. */
export const QUIESCE_STEPS = ['finish-deliveries', 'stop-serving', 'take-point'] as const
export type QuiesceStep = (typeof QUIESCE_STEPS)[number]

export type NodeStage = 'registered' | 'ready' | QuiesceStep

/** Reports the progress of startup or shutdown to the supervisor, if there is one. A closed channel is ignored here, because it stops the node. */
export function reportStage(stage: NodeStage): void {
  if (process.env[STOP_WITH_PARENT] !== undefined) process.send?.(stage, () => {})
}

/**
 * Calls `stop` on the first SIGINT or SIGTERM. A later signal exits immediately. With `orHangup`, the closing of the terminal (SIGHUP) also
 * calls `stop`.
 */
export function onInterrupt(stop: () => void, { orHangup = false } = {}): void {
  let sinceMs: number | undefined
  const stopOnce = (): void => {
    if (sinceMs !== undefined) return
    sinceMs = performance.now()
    stop()
  }
  const interrupt = (): void => {
    if (sinceMs !== undefined && performance.now() - sinceMs > DUPLICATE_SIGNAL_WINDOW_MS) process.exit(EXIT.interrupted)
    stopOnce()
  }
  process.on('SIGINT', interrupt)
  process.on('SIGTERM', interrupt)
  if (orHangup) process.on('SIGHUP', stopOnce)
  if (process.env[STOP_WITH_PARENT] === undefined) return
  process.once('disconnect', stopOnce).channel?.unref()
  if (!process.connected) stopOnce()
}
