/** The memory limits of cgroups, read from a folder that stands for the file system. */
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { expect, it } from 'vitest'
import { cgroupMemoryBytes } from '../../runtime/cgroup-memory.ts'

const V1_UNLIMITED = '9223372036854771712'

it.each<[string, string, Record<string, string>, number]>([
  ['a parent in version 2', '0::/a/b/c', { 'a/memory.max': '300', 'a/b/memory.max': '400', 'a/b/c/memory.max': 'max' }, 300],
  ['the throttling limit of a parent', '0::/a/b', { 'a/memory.high': '200', 'a/memory.max': '300', 'a/b/memory.max': '400' }, 200],
  ['its own cgroup, if that is lower', '0::/a/b', { 'a/memory.max': '300', 'a/b/memory.max': '100', 'a/c/memory.max': '50' }, 100],
  ['the root of a cgroup namespace', '0::/', { 'memory.max': '300' }, 300],
  [
    'a parent in version 1',
    '5:cpu:/other\n4:blkio,memory:/a/b\n0::/',
    { 'memory/a/memory.limit_in_bytes': '300', 'memory/a/b/memory.limit_in_bytes': V1_UNLIMITED },
    300,
  ],
  [
    'a parent that a container cannot see in version 1',
    '4:memory:/pod/container',
    { 'memory/memory.limit_in_bytes': V1_UNLIMITED, 'memory/memory.stat': 'rss 5\nhierarchical_memory_limit 300\ntotal_rss 5' },
    300,
  ],
  ['nothing if no cgroup has a limit', '0::/a', { 'a/memory.max': 'max' }, Number.POSITIVE_INFINITY],
  ['nothing outside the cgroup namespace', '0::/../a', { 'memory.max': '300' }, Number.POSITIVE_INFINITY],
  ['nothing without cgroups', '', {}, Number.POSITIVE_INFINITY],
])('takes the memory limit from %s', (_, membership, files, expected) => {
  using root = mkdtempDisposableSync(join(tmpdir(), 'tidemark-cgroup-'))
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(join(root.path, path)), { recursive: true })
    writeFileSync(join(root.path, path), `${text}\n`)
  }
  if (membership !== '') write('proc/self/cgroup', membership)
  for (const [path, text] of Object.entries(files)) write(`sys/fs/cgroup/${path}`, text)
  expect(cgroupMemoryBytes(root.path)).toBe(expected)
})
