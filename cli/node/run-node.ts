/** Runs a node until it receives a signal or fails. */
import { flushCompileCache } from 'node:module'
import type { ConsoleFiles } from '../../broker/transport/node-network.ts'
import type { LoadedConfig } from '../../broker/config/config.ts'
import type { RunningNode } from '../../broker/node/server.ts'
import { useNativeCrc32c } from '../../protocol/records/crc32c.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { guardInstallation } from '../../runtime/installation.ts'
import type { Log } from '../../runtime/runtime.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { tuneBufferAccounting } from './external-memory.ts'
import { limitGarbage } from './garbage-limit.ts'
import { disablePretenuring } from './pretenuring.ts'
import { onInterrupt, type QuiesceStep, reportStage } from '../terminal/interrupts.ts'
import { retainTickObject } from './next-tick.ts'

const TUNED_AFTER_MS = 100

/**
 * Starts the node, calls `started`, and resolves when the node has stopped. The first SIGTERM, SIGINT or SIGHUP triggers a graceful
 * shutdown, even during startup; a further SIGTERM or SIGINT exits immediately. A fatal error also stops the node.
 */
export async function runNode({ config, entries }: LoadedConfig, started: (node: RunningNode) => void | Promise<void>): Promise<void> {
  const [{ startNode }, { createLog }, { nodeRuntime }] = await Promise.all([
    import('../../broker/node/server.ts'),
    import('../../broker/node/logging.ts'),
    import('../../runtime/node.ts'),
  ])
  const log = createLog(config, process.stderr.isTTY ?? false, config.machine.nodeCount > 1 ? { node: config.nodeId } : {})
  guardInstallation(import.meta.dirname, restartRequired(log))
  const stop = new AbortController()
  const stopping = Promise.withResolvers<'signal'>()
  const shutDown = (): void => {
    forceExitAfter(config.shutdownTimeoutMs, log)
    stop.abort()
    stopping.resolve('signal')
  }
  onInterrupt(shutDown, { orHangup: true })
  const runtime = nodeRuntime(log)
  const node = await startUnlessStopped(
    () =>
      startNode(config, runtime, {
        configEntries: entries,
        signal: stop.signal,
        openConsole,
        onRegistered: () => reportStage('registered'),
      }),
    stop.signal,
  )
  if (node === undefined) return
  retainTickObject()
  if (config.machine.nodeCount > 1)
    process.on('message', ([step, graceMs]: [QuiesceStep, number]) => void node.quiesce(step, graceMs).then(() => reportStage(step)))
  reportStage('ready')
  await started(node)
  // Node.js writes the compile cache when the process exits, but not if it is killed.
  flushCompileCache()
  // The package is more than twice as fast. It is optional, because it has no build for some platforms.
  useNativeCrc32c((await import('@node-rs/crc32').catch(() => undefined))?.crc32c)
  // Tune V8's garbage collection after a short delay, so that it does not slow down the first requests.
  const tuning = setTimeout(() => {
    tuneBufferAccounting(config.machine.nodeCount)
    disablePretenuring()
  }, TUNED_AFTER_MS)
  const garbageLimit = limitGarbage(runtime.timers)
  const reason = await Promise.race([stopping.promise, node.failed])
  if (reason !== 'signal') {
    process.exitCode = EXIT.failed
    forceExitAfter(config.shutdownTimeoutMs, log)
  }
  clearTimeout(tuning)
  garbageLimit.cancel()
  await node.close()
}

/** Returns a function that creates the error for a replaced installation, and logs it the first time. */
function restartRequired(log: Log): () => TidemarkError {
  const reason = 'the files of tidemark were replaced while this node was running; restart the node'
  let isLogged = false
  return () => {
    if (!isLogged) log.error('node.restart-required', { reason })
    isLogged = true
    return new TidemarkError('UNAVAILABLE', reason)
  }
}

/** Loads the console on the first request for it. The import fails if the installation, and so the console's files, were replaced. */
async function openConsole(): Promise<ConsoleFiles> {
  const files = await import('../console-files.ts')
  return files.openConsole()
}

/** Starts the node. Returns undefined if a signal interrupted startup and the node shut down cleanly. */
async function startUnlessStopped(start: () => Promise<RunningNode>, stop: AbortSignal): Promise<RunningNode | undefined> {
  try {
    return await start()
  } catch (error) {
    if (stop.aborted && TidemarkError.is(error) && error.code === 'SHUTTING_DOWN') return undefined
    throw error
  }
}

/** Forces the process to exit if the graceful shutdown takes longer than `timeoutMs`. */
function forceExitAfter(timeoutMs: number, log: Log): void {
  setTimeout(() => {
    log.error('node.stop-timed-out', { timeoutMs })
    process.exit(EXIT.failed)
  }, timeoutMs).unref()
}
