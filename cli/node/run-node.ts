/** Runs a node until it is told to stop. */
import type { ConsoleFiles } from '../../broker/transport/node-network.ts'
import type { LoadedConfig } from '../../broker/config/config.ts'
import type { RunningNode } from '../../broker/node/server.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Log } from '../../runtime/runtime.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { countBuffersApart } from './external-memory.ts'
import { limitGarbage } from './garbage-limit.ts'
import { onInterrupt } from '../terminal/interrupts.ts'
import { useNativeChecksumOnceNeeded } from './native-checksum.ts'
import { settleOnceIdle } from './release-memory.ts'

const TUNED_AFTER_MS = 100

/**
 * Starts the node, calls `started`, and resolves when the node has stopped. The first SIGTERM or SIGINT stops it in order, even while it
 * starts. The second one ends the process at once. The node also stops when it fails.
 */
export async function runNode({ config, entries }: LoadedConfig, started: (node: RunningNode) => void | Promise<void>): Promise<void> {
  const [{ startNode }, { createLog }, { nodeRuntime }] = await Promise.all([
    import('../../broker/node/server.ts'),
    import('../../broker/node/logging.ts'),
    import('../../runtime/node.ts'),
  ])
  const log = createLog(config, process.stderr.isTTY ?? false)
  const stop = new AbortController()
  const stopping = Promise.withResolvers<'signal'>()
  onInterrupt(() => {
    giveUpLate(config.shutdownTimeoutMs, log)
    stop.abort()
    stopping.resolve('signal')
  })
  const runtime = nodeRuntime(log)
  const node = await startUnlessStopped(
    () => startNode(config, runtime, { configEntries: entries, signal: stop.signal, openConsole }),
    stop.signal,
  )
  if (node === undefined) return
  await started(node)
  useNativeChecksumOnceNeeded()
  // The first requests do not wait for what makes the many after them cheaper.
  const tuning = setTimeout(countBuffersApart, TUNED_AFTER_MS)
  const settling = settleOnceIdle()
  const garbageLimit = limitGarbage(runtime.timers)
  const reason = await Promise.race([stopping.promise, node.failed])
  if (reason !== 'signal') {
    process.exitCode = EXIT.failed
    giveUpLate(config.shutdownTimeoutMs, log)
  }
  clearTimeout(tuning)
  garbageLimit.cancel()
  await node.close()
  await settling.stop()
}

/** Nothing of the console is loaded before somebody looks. */
async function openConsole(): Promise<ConsoleFiles> {
  const files = await import('../console-files.ts')
  return files.openConsole()
}

/** Undefined: a signal came first, and the node has stopped in order. That is no failure. */
async function startUnlessStopped(start: () => Promise<RunningNode>, stop: AbortSignal): Promise<RunningNode | undefined> {
  try {
    return await start()
  } catch (error) {
    if (stop.aborted && TidemarkError.is(error) && error.code === 'SHUTTING_DOWN') return undefined
    throw error
  }
}

/** Ends the process if it does not end by itself. */
function giveUpLate(timeoutMs: number, log: Log): void {
  setTimeout(() => {
    log.error('node.stop-timed-out', { timeoutMs })
    process.exit(EXIT.failed)
  }, timeoutMs).unref()
}
