/**
 * An inter-process lock on a directory. It needs no native code, and becomes stale when the process that holds it exits.
 *
 * ```
 * <path>.<n>     a lock file; only the largest n is current, and an empty file is a released lock
 * content        "<pid> <start time of the process> <boot id>"
 * ```
 * A process claims a number by hard-linking a fully written file to that name, which succeeds for only one process. To take over a stale
 * lock, it claims the next number. The file with the largest number is never removed or reassigned, so a lock that one process has found
 * stale cannot meanwhile become the live lock of another. The start time distinguishes the holder from a later process with the same pid.
 * On macOS and Windows the file has only the pid, and a process that started after the file's modification time is not the holder.
 * The lock does not work across pid namespaces, such as containers that share a volume.
 */
import { randomBytes } from 'node:crypto'
import { link, readdir, readFile, realpath, rm, stat, truncate, utimes, writeFile } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { retryWhileBusy } from './busy-files.ts'
import { hasFixedStartTimes, processStartMs } from './process-start.ts'
import { type DirectoryLock, systemCodeOf } from './runtime.ts'

/** The locks that this process holds, by path. */
const held = new Set<string>()

/** The maximum number of attempts to acquire a lock that other processes keep acquiring and releasing. */
const ATTEMPTS_MAX = 16

/** Allows for file systems that round modification times. */
const MODIFIED_TOLERANCE_MS = 2000

/** Acquires the lock at the given path. Rejects with `ELOCKED`, naming the holder, if this or another process holds it. */
export async function takeLock(givenPath: string): Promise<DirectoryLock> {
  const path = join(await realpath(dirname(givenPath)), basename(givenPath))
  if (held.has(path)) throw lockedError(path, process.pid)
  held.add(path)
  try {
    const name = await takeNumber(path)
    return { release: () => release(path, name) }
  } catch (error) {
    held.delete(path)
    throw error
  }
}

async function release(path: string, name: string): Promise<void> {
  if (!held.delete(path)) return
  await retryWhileBusy(() => truncate(name, 0)).catch((error: unknown) => {
    if (systemCodeOf(error) !== 'ENOENT') throw error
  })
}

async function takeNumber(path: string): Promise<string> {
  const prepared = `${path}-${randomBytes(16).toString('hex')}`
  await writeFile(prepared, `${await processIdentity(process.pid)}\n`, { mode: 0o600 })
  try {
    if (hasFixedStartTimes()) await stamp(prepared)
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      const newest = Math.max(0, ...(await numbersOf(path)))
      if (newest > 0) await checkFree(`${path}.${newest}`)
      const own = newest + 1
      if (!(await linkIfAbsent(prepared, `${path}.${own}`))) continue
      // Since the listing above, another process may have claimed this lock number, and a third may have superseded it and removed its
      // file. In that case a larger number exists, so list the files again.
      const numbers = await numbersOf(path)
      const isNewest = Math.max(...numbers) === own
      const obsolete = isNewest ? numbers.filter((number) => number < own) : [own]
      await Promise.all(obsolete.map((number) => remove(`${path}.${number}`)))
      if (isNewest) return `${path}.${own}`
    }
    throw Object.assign(new Error(`cannot acquire the lock ${path}: other processes keep acquiring it`), { code: 'ELOCKED' })
  } finally {
    await remove(prepared)
  }
}

/** Sets a modification time that is not before this process's start, even if the clock was set back or a file server's clock is behind. */
function stamp(name: string): Promise<void> {
  const seconds = Math.max(Date.now(), performance.timeOrigin) / 1000
  return retryWhileBusy(() => utimes(name, seconds, seconds))
}

function remove(name: string): Promise<void> {
  return retryWhileBusy(() => rm(name, { force: true }))
}

async function numbersOf(path: string): Promise<number[]> {
  const prefix = `${basename(path)}.`
  const names = await readdir(dirname(path))
  return names
    .filter((name) => name.startsWith(prefix) && /^\d+$/.test(name.slice(prefix.length)))
    .map((name) => Number(name.slice(prefix.length)))
}

async function linkIfAbsent(from: string, to: string): Promise<boolean> {
  try {
    await retryWhileBusy(() => link(from, to))
    return true
  } catch (error) {
    if (systemCodeOf(error) === 'EEXIST') return false
    throw error
  }
}

/**
 * Throws `ELOCKED` if the process named in the lock file is alive. A missing file counts as free: a newer lock file has replaced it, and
 * the caller will find that one.
 */
async function checkFree(name: string): Promise<void> {
  const text = await retryWhileBusy(() => readFile(name, 'utf8')).catch((error: unknown) => {
    if (systemCodeOf(error) === 'ENOENT') return ''
    throw error
  })
  const identity = text.trim()
  const pid = Number(identity.split(' ')[0])
  if (!Number.isInteger(pid) || pid <= 0 || !isAlive(pid) || (await isZombie(pid))) return
  if ((await processIdentity(pid)) === identity && !(await startedAfter(pid, name))) throw lockedError(name, pid)
}

/** Whether the process is known to be newer than the lock file. If a lookup fails, the process counts as the holder. */
async function startedAfter(pid: number, name: string): Promise<boolean> {
  if (!hasFixedStartTimes()) return false
  const [startMs, file] = await Promise.all([processStartMs(pid), stat(name).catch(() => undefined)])
  return startMs !== undefined && file !== undefined && startMs > file.mtimeMs + MODIFIED_TOLERANCE_MS
}

function isAlive(pid: number): boolean {
  try {
    process.kill(pid, 0)
    return true
  } catch (error) {
    return systemCodeOf(error) === 'EPERM'
  }
}

/** Whether the process has exited with all its threads, but has not been reaped by its parent. Some parents never reap their children. */
async function isZombie(pid: number): Promise<boolean> {
  const status = await readFile(`/proc/${pid}/stat`, 'utf8').catch(() => '')
  const threads = await readdir(`/proc/${pid}/task`).catch(() => [])
  return status[status.lastIndexOf(')') + 2] === 'Z' && threads.length <= 1
}

/** Identifies a process even if its pid is reused. If the system provides no start time, only the pid identifies it. */
async function processIdentity(pid: number): Promise<string> {
  const bootId = await readFile('/proc/sys/kernel/random/boot_id', 'utf8').catch(() => '-')
  const status = await readFile(`/proc/${pid}/stat`, 'utf8').catch(() => undefined)
  // The process name, in parentheses, may contain spaces. The start time is the 20th field after it.
  const startTime = status?.slice(status.lastIndexOf(')') + 2).split(' ')[19]
  return `${pid} ${startTime ?? '-'} ${bootId.trim()}`
}

function lockedError(path: string, pid: number): Error {
  const holder = pid === process.pid ? `this process (${pid})` : `process ${pid}`
  return Object.assign(new Error(`${path} is held by ${holder}`), { code: 'ELOCKED' })
}
