/** The kinds of files and folders in a data directory, and the ways to damage them. */
import { decodeRecords, encodeHeader, saltOfName } from '../../log/journal/journal-format.ts'
import { EMPTY, filterTree, folderOf, isFolder, type Tree } from './tree.ts'

export const DAMAGES = [
  'flip-start',
  'flip-middle',
  'flip-end',
  'truncated',
  'emptied',
  'deleted',
  'older',
  'previous-run',
  'no-barriers',
  'cut-at-barrier',
] as const
export type Damage = (typeof DAMAGES)[number]

/** A data directory at three times. */
export interface Versions {
  readonly current: Tree
  /** Copied while the node was running for the last time. */
  readonly older: Tree
  /** Copied before the node's last start. */
  readonly 'previous-run': Tree
}

/** Replaces the variable parts of a path with placeholders. */
export function patternOf(path: string): string {
  if (path === '') return './'
  return path
    .replace(/^topics\/[^/]+\.(deleted|stray)\/.*/, 'topics/P.$1/')
    .replace(/^topics\/[^/]+-\d+\//, 'topics/P/')
    .replace(/[^/]+\.deleted$/, 'FILE.deleted')
    .replace(/-[0-9a-f]+\.journal$/, '.journal')
    .replace(/\.\d+\.(log|index|timeindex)/, '.$1')
    .replace(/\d+/g, 'N')
}

/** Groups the paths by kind. Recovery treats active, sealed and compacted segments differently, so each is a kind of its own. */
export function pathsByKind(tree: Tree): Map<string, string[]> {
  const paths = [...tree.keys()].filter((path) => !/\.(deleted|stray)\/./.test(path)).sort()
  const active = new Map(paths.filter((path) => path.endsWith('.log')).map((path) => [folderOf(path), path]))
  return Map.groupBy(paths, (path) => {
    const pattern = patternOf(path)
    if (pattern !== 'topics/P/N.log') return pattern
    return pattern.replace('N', active.get(folderOf(path)) === path ? 'ACTIVE' : /\.\d+\.log$/.test(path) ? 'COMPACTED' : 'SEALED')
  })
}

/** Damages all the `paths`, which have the same kind. Returns undefined if that changes nothing, such as a flipped bit in an empty file. */
export function damageTree(versions: Versions, paths: readonly string[], damage: Damage): Tree | undefined {
  const { current } = versions
  const tree = new Map(current)
  for (const path of paths) {
    const earlier = damage === 'older' || damage === 'previous-run' ? versions[damage] : undefined
    if (isFolder(path)) damageFolder(tree, path, damage, earlier)
    else if (earlier !== undefined) revertFile(tree, path, earlier)
    else if (damage === 'deleted') tree.delete(path)
    else if (damage === 'no-barriers' || damage === 'cut-at-barrier')
      tree.set(path, removeBarriers(path, current.get(path) ?? EMPTY, damage))
    else tree.set(path, damageContent(current.get(path) ?? EMPTY, damage))
  }
  const isSame = tree.size === current.size && [...tree].every(([path, content]) => current.get(path)?.equals(content))
  return isSame ? undefined : tree
}

function damageFolder(tree: Map<string, Buffer>, folder: string, damage: Damage, earlier: Tree | undefined): void {
  if (damage !== 'emptied' && damage !== 'deleted' && earlier?.has(folder) !== true) return
  for (const path of tree.keys()) if (path.startsWith(folder)) tree.delete(path)
  if (damage === 'emptied') tree.set(folder, EMPTY)
  for (const [path, content] of earlier ?? []) if (path.startsWith(folder)) tree.set(path, content)
}

/** The earlier version of a numbered file, such as a snapshot, is the file that it has superseded. */
function revertFile(tree: Map<string, Buffer>, path: string, earlier: Tree): void {
  const isSuperseded = (other: string): boolean =>
    !tree.has(other) && folderOf(other) === folderOf(path) && patternOf(other) === patternOf(path)
  const source = earlier.has(path) ? path : [...filterTree(earlier, isSuperseded).keys()].at(-1)
  if (source === undefined) return
  tree.delete(path)
  tree.set(source, earlier.get(source) ?? EMPTY)
}

/** Overwrites the barriers of a journal file with zeros, or cuts the file off at its last barrier. Other files are not changed. */
function removeBarriers(path: string, content: Buffer, damage: Damage): Buffer {
  const salt = saltOfName(path.slice(folderOf(path).length))
  if (salt === undefined) return content
  const zeroed = Buffer.from(content)
  let lastAt = content.length
  for (const [count, record] of decodeRecords(content, salt)
    .records.filter(({ data }) => data.length === 0)
    .entries()) {
    const barrier = encodeHeader(salt, record)
    const at = zeroed.indexOf(barrier)
    zeroed.fill(0, at, at + barrier.length)
    // Each barrier has two copies.
    if (count % 2 === 0) lastAt = at
  }
  return damage === 'no-barriers' ? zeroed : content.subarray(0, lastAt)
}

function damageContent(content: Buffer, damage: Damage): Buffer {
  if (damage === 'emptied' || content.length === 0) return EMPTY
  // Ignore zero padding at the end of a file, where damage has no effect.
  const length = content.subarray(-16).some(Boolean) ? content.length : content.findLastIndex(Boolean) + 1 || content.length
  if (damage === 'truncated') return content.subarray(0, length >> 1)
  const at = damage === 'flip-start' ? 0 : damage === 'flip-end' ? length - 1 : length >> 1
  const flipped = Buffer.from(content)
  flipped.writeUInt8(flipped.readUInt8(at) ^ 0x10, at)
  return flipped
}
