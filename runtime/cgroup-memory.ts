/** Finds the memory limit of the cgroups above this process, such as a systemd slice. `process.constrainedMemory()` reads only its own. */

/** The files with limits. In version 1, `memory.stat` also covers the ancestors that a container cannot see. */
const VERSIONS = [
  {
    entry: /^\d+:(?:[^:\n]*,)?memory(?:,[^:\n]*)?:(\/.*)$/m,
    mount: '/sys/fs/cgroup/memory',
    files: ['memory.limit_in_bytes', 'memory.stat'],
  },
  { entry: /^0::(\/.*)$/m, mount: '/sys/fs/cgroup', files: ['memory.max', 'memory.high'] },
]

const LIMIT = /^(?:hierarchical_memory_limit )?([1-9]\d*)$/m

/** The lowest limit of the process's cgroup and its ancestors, or infinity. `root` is prepended to every path. */
export function cgroupMemoryBytes(root = ''): number {
  const membership = textOf(`${root}/proc/self/cgroup`)
  const limits = VERSIONS.flatMap(({ entry, mount, files }) => {
    const names = entry.exec(membership)?.[1]?.split('/').filter(Boolean)
    // A process outside its cgroup namespace is not below any of the visible cgroups.
    if (names === undefined || names.includes('..')) return []
    const folders = Array.from({ length: names.length + 1 }, (_, depth) => [root + mount, ...names.slice(0, depth)].join('/'))
    return folders.flatMap((folder) => files.flatMap((file) => LIMIT.exec(textOf(`${folder}/${file}`))?.[1] ?? []))
  })
  return Math.min(...limits.map(Number))
}

/** Empty if the file cannot be read: the system may have no cgroups, and a container sees only a part of the hierarchy. */
function textOf(path: string): string {
  try {
    return process.getBuiltinModule('node:fs').readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}
