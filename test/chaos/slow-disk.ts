/** Preloaded into the nodes of a run with lasting faults (`node --import`). Delays their synchronous writes by the times in a file. */
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { setTimeout as sleep } from 'node:timers/promises'
import { ClassicLevel } from 'classic-level'

/** The environment variable that holds the path of the file. */
export const DELAYS_FILE = 'CHAOS_DISK_DELAYS'

export interface DiskDelays {
  /** For each fsync of a log or a journal. */
  readonly fsyncMs?: number
  /** For each write to the quorum store. */
  readonly quorumMs?: number
}

const POLL_MS = 200

const path = process.env[DELAYS_FILE]
if (path !== undefined) {
  let delays: DiskDelays = {}
  setInterval(() => (delays = JSON.parse(fs.readFileSync(path, 'utf8') || '{}') as DiskDelays), POLL_MS).unref()

  const { fdatasync } = fs
  fs.fdatasync = ((fd, done) => {
    if (delays.fsyncMs === undefined) fdatasync(fd, done)
    else setTimeout(fdatasync, delays.fsyncMs, fd, done)
  }) as typeof fdatasync
  syncBuiltinESMExports()

  const level = ClassicLevel.prototype as unknown as { _batch: (operations: unknown, options: { sync?: boolean }) => Promise<void> }
  const batch = level._batch
  level._batch = async function (operations, options) {
    if (options.sync === true && delays.quorumMs !== undefined) await sleep(delays.quorumMs)
    return batch.call(this, operations, options)
  }
}
