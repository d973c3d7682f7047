/**
 * Disk faults, on one disk at a time, and clock faults. A file is damaged only on a node that is down, and only if all replicas were in
 * sync. The lost data is then on other disks, and the node must replicate it again.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import {
  closeSync,
  existsSync,
  fstatSync,
  ftruncateSync,
  mkdirSync,
  openSync,
  readFileSync,
  readdirSync,
  readSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
  writeSync,
} from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { pick } from '../support/random.ts'
import type { Begun, Scene } from './fault.ts'
import { nameOfNode, until, type World } from './world.ts'

const PATIENCE_MS = 30_000
/** Errors of a voter that refuses to start because its Raft state cannot be trusted. */
const LOST = /DATA_DIR_INVALID|CORRUPT_|STORAGE_FAILED/
/** The node whose data directory is on a small, separate file system, if mounting is permitted. */
const SMALL_DISK_NODE = 3
const SMALL_DISK = '512m'
/** Free space that remains on a "full" disk. */
const FREE_KIB = 64

/** Flips a bit in, or truncates, a segment, an index, a checkpoint or a file of the quorum store. */
export async function damage({ world, victim, chance }: Scene): Promise<Begun | undefined> {
  if (!(await killUnneeded(world, victim))) return undefined
  const directory = world.dataDir(victim)
  const byKind = Map.groupBy(
    filesIn(directory).filter((path) => statSync(path).size > 0),
    (path) => kindOf(relative(directory, path)),
  )
  const kinds = ['.log', '.log', 'index', 'checkpoint', 'controller'].filter((kind) => byKind.has(kind))
  if (kinds.length === 0) return undefined
  const path = pick(chance, byKind.get(pick(chance, kinds)) ?? [])
  const how = corruptFile(path, chance)
  world.damaged.add(victim)
  world.node(victim).launch()
  return { target: `${nameOfNode(victim)}: ${relative(directory, path)}, ${how}` }
}

/** Stops or kills the whole cluster, and removes records from one node. That node starts first, with only one other node. */
export async function damageDuringRestart({ world, chance }: Scene): Promise<Begun | undefined> {
  if (!(await until(async () => (await world.trouble()) === undefined, PATIENCE_MS))) return undefined
  const signal = pick(chance, ['SIGTERM', 'SIGKILL'] as const)
  await world.cluster.stop(signal)
  const victim = pick(chance, world.brokerIds)
  const directory = world.dataDir(victim)
  const files = filesIn(directory).filter((path) => /^(topics\/.*\.log|journal\/.*\.journal)$/.test(relative(directory, path)))
  const byFolder = Map.groupBy(files, (path) => dirname(path))
  const chosen = [...byFolder].filter(() => chance() < 0.5)
  for (const [folder, paths] of chosen) {
    const newest = paths.at(-1) as string
    if (chance() < 0.5) rmSync(folder, { recursive: true })
    else truncateSync(newest, Math.floor(chance() * statSync(newest).size))
  }
  const late = pick(
    chance,
    world.brokerIds.filter((nodeId) => nodeId !== victim),
  )
  for (const nodeId of world.nodeIds) if (nodeId !== late) world.node(nodeId).launch()
  return { target: `${nameOfNode(victim)}: ${chosen.length} folders, after ${signal} to all nodes` }
}

/** Removes a node from the quorum and rejoins it with an empty disk. */
export async function replaceNode({ world, victim }: Scene): Promise<Begun | undefined> {
  if (!(await killUnneeded(world, victim))) return undefined
  await replace(world, victim)
  return { target: nameOfNode(victim) }
}

/**
 * Kills a node and waits until it has left every ISR, with all other replicas in sync. Returns false if the cluster does not become healthy
 * before the kill, or if the wait times out.
 */
async function killUnneeded(world: World, victim: number): Promise<boolean> {
  if (!(await until(async () => (await world.trouble()) === undefined, PATIENCE_MS))) return false
  await world.node(victim).stop('SIGKILL')
  return until(async () => {
    const partitions = await world.partitions()
    const others = world.brokerIds.filter((nodeId) => nodeId !== victim)
    return partitions.every(({ isr }) => isr.length === others.length && !isr.includes(victim))
  }, PATIENCE_MS)
}

function kindOf(path: string): string {
  // LevelDB's info log and lock file contain no state.
  if (/\/(LOG|LOG\.old|LOCK)$/.test(path)) return ''
  if (path.startsWith('controller')) return 'controller'
  if (path.endsWith('.log')) return '.log'
  if (path.endsWith('index')) return 'index'
  return /checkpoint|\.snapshot$/.test(path) ? 'checkpoint' : ''
}

function filesIn(directory: string): string[] {
  return readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => join(parentPath, name))
    .sort()
}

function corruptFile(path: string, chance: () => number): string {
  const file = openSync(path, 'r+')
  try {
    const { size } = fstatSync(file)
    if (chance() < 0.4) {
      const kept = Math.floor(chance() * size)
      ftruncateSync(file, kept)
      return `cut to ${kept} of ${size} bytes`
    }
    const at = Math.floor(chance() * size)
    const byte = Buffer.alloc(1)
    readSync(file, byte, 0, 1, at)
    byte[0] = (byte[0] ?? 0) ^ (1 << Math.floor(chance() * 8))
    writeSync(file, byte, 0, 1, at)
    return `a bit of byte ${at} of ${size} flipped`
  } finally {
    closeSync(file)
  }
}

/**
 * Replaces a voter that has exited because its data is corrupt, as an operator would: the node is removed from the quorum and rejoins with
 * an empty disk. The node may exit long after the fault, when LevelDB first reads the corrupt file.
 */
export async function replaceIfLost(world: World): Promise<void> {
  const lost = [...world.damaged].find((nodeId) => !world.node(nodeId).isRunning && LOST.test(world.node(nodeId).stderr))
  if (lost !== undefined) await replace(world, lost)
}

/** Removes a node from the quorum, empties its data directory and starts it so that it rejoins. The node must be down. */
async function replace(world: World, nodeId: number): Promise<void> {
  const node = world.node(nodeId)
  world.nemesis.write({ op: 'replace', target: nameOfNode(nodeId) })
  world.damaged.delete(nodeId)
  const { cluster } = world.admin.admin
  await until(async () => {
    await cluster.removeController(nodeId).catch(() => {})
    return (await cluster.describeQuorum()).members.every((member) => member.nodeId !== nodeId)
  }, PATIENCE_MS)
  for (const name of readdirSync(world.dataDir(nodeId))) rmSync(join(world.dataDir(nodeId), name), { recursive: true })
  const others = world.nodeIds.filter((one) => one !== nodeId).map((one) => world.node(one).address)
  node.environment = { ...node.environment, TIDEMARK_VOTERS: '', TIDEMARK_JOIN: others.join(',') }
  node.launch()
}

/** Mounts a small file system for one node, for the `disk-full` fault. Returns the reason if that is not possible. */
export function mountSmallDisk(directory: string): string | undefined {
  const path = join(directory, 'nodes', `node-${SMALL_DISK_NODE}`)
  mkdirSync(path, { recursive: true })
  try {
    execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${SMALL_DISK}`, 'tmpfs', path], { stdio: 'ignore' })
    return undefined
  } catch {
    return 'needs the right to mount a file system'
  }
}

/**
 * Unmounts the file system of the `disk-full` fault. Also works if it is already unmounted, or a killed node still has open files on it.
 */
export function unmountSmallDisk(directory: string): void {
  spawnSync('umount', ['--lazy', join(directory, 'nodes', `node-${SMALL_DISK_NODE}`)])
}

/** Simulates a full disk by shrinking the node's file system to about its current usage. */
export function fillDisk({ world }: Scene): Begun | undefined {
  if (!world.node(SMALL_DISK_NODE).isRunning) return undefined
  const path = world.dataDir(SMALL_DISK_NODE)
  const [usedKib = 0, leftKib = 0] = (execFileSync('df', ['--output=used,avail', '-k', path], { encoding: 'utf8' }).split('\n')[1] ?? '')
    .trim()
    .split(/\s+/)
    .map(Number)
  if (leftKib <= FREE_KIB) return undefined
  const resize = (size: string): Buffer => execFileSync('mount', ['-o', `remount,size=${size}`, path], { stdio: 'ignore' })
  try {
    resize(`${usedKib + FREE_KIB}k`)
  } catch {
    // The remount fails if the node's data has grown beyond the new size since it was measured.
    return undefined
  }
  return { target: nameOfNode(SMALL_DISK_NODE), end: () => void resize(SMALL_DISK) }
}

const FAKETIME = ['/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1', '/usr/lib/aarch64-linux-gnu/faketime/libfaketime.so.1']

/**
 * Returns environment variables that offset the wall clock of a process by the value in a file, or undefined if libfaketime is not
 * installed. The monotonic clock is unaffected.
 */
export function movableClock(path: string): Record<string, string> | undefined {
  const library = FAKETIME.find(existsSync)
  if (library === undefined) return undefined
  writeFileSync(path, '+0\n')
  return { LD_PRELOAD: library, FAKETIME_TIMESTAMP_FILE: path, FAKETIME_CACHE_DURATION: '1', FAKETIME_DONT_FAKE_MONOTONIC: '1' }
}

export function clockFile(directory: string, nodeId: number): string {
  return join(directory, `clock-${nodeId}`)
}

/** Moves a node's clock forward or back by up to an hour, until the fault ends. */
export function moveClock({ world, victim, chance }: Scene): Begun | undefined {
  if (!world.node(victim).isRunning) return undefined
  // The delays of `--all-features` are on time only if a majority of the clocks is correct.
  const isMoved = (nodeId: number): boolean => Number(readFileSync(clockFile(world.directory, nodeId), 'utf8')) !== 0
  if (world.store !== undefined && world.nodeIds.some(isMoved)) return undefined
  const path = clockFile(world.directory, victim)
  const seconds = Math.round((chance() - 0.5) * 7200)
  writeFileSync(path, `${seconds < 0 ? '' : '+'}${seconds}\n`)
  return { target: `${nameOfNode(victim)} by ${seconds} s`, end: () => writeFileSync(path, '+0\n') }
}
