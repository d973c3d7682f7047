/** Names, creates and removes network namespaces and devices, including those left by earlier runs. */
import { execFileSync } from 'node:child_process'

/** Prefix of the IP addresses of the test network. The range is reserved for network benchmarks, so no real host uses it. */
const NETWORK = '198.18'
export const NETWORK_AS_CIDR = `${NETWORK}.0.0/16`
const OURS = /\btmc(\d+)-(?:b|\d+)\b/g

function run(tool: string, options: readonly string[], lines: readonly string[]): void {
  if (lines.length > 0)
    execFileSync(tool, [...options, '-batch', '-'], { input: `${lines.join('\n')}\n`, stdio: ['pipe', 'ignore', 'pipe'] })
}

export function ip(...lines: readonly string[]): void {
  run('ip', [], lines)
}

export function ipIn(namespace: string, ...lines: readonly string[]): void {
  run('ip', ['-n', namespace], lines)
}

export function tc(...lines: readonly string[]): void {
  run('tc', [], lines)
}

export function freeSubnet(): string {
  const taken = execFileSync('ip', ['-o', '-4', 'addr'], { encoding: 'utf8' })
  const free = Array.from({ length: 256 }, (_, at) => `${NETWORK}.${at}`).find((subnet) => !taken.includes(` ${subnet}.`))
  if (free === undefined) throw new Error(`every network of ${NETWORK} is taken`)
  return free
}

export function prefixOf(pid: number): string {
  return `tmc${pid}-`
}

/** Maps each namespace and device that matches our naming scheme to the pid that created it. */
function ours(): ReadonlyMap<string, number> {
  const text = ['netns', 'link'].map((what) => execFileSync('ip', ['-o', what], { encoding: 'utf8' })).join('\n')
  return new Map([...text.matchAll(OURS)].map(([name, pid]) => [name, Number(pid)]))
}

/** Removes the namespaces and devices that a process created, and kills the processes in them. */
export function removeOf(pid: number, all = ours()): void {
  for (const [name, owner] of all) if (owner === pid) remove(name)
}

/** Cleans up after runs whose main process has died, including the processes in their namespaces. */
export function removeLeftovers(): void {
  const all = ours()
  for (const pid of new Set(all.values())) if (!isAlive(pid)) removeOf(pid, all)
}

/** Removes the namespace and the device with this name, if they exist, and kills the processes in the namespace. */
function remove(name: string): void {
  const inside = attempt(() => execFileSync('ip', ['netns', 'pids', name], { encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] }))
  for (const pid of inside?.split('\n').filter((line) => line !== '') ?? []) attempt(() => process.kill(Number(pid), 'SIGKILL'))
  attempt(() => execFileSync('ip', ['link', 'del', name], { stdio: 'ignore' }))
  attempt(() => execFileSync('ip', ['netns', 'del', name], { stdio: 'ignore' }))
}

function attempt<T>(act: () => T): T | undefined {
  try {
    return act()
  } catch {
    return undefined
  }
}

function isAlive(pid: number): boolean {
  return attempt(() => process.kill(pid, 0)) !== undefined
}
