/** Parses YAML, and therefore JSON, to a tree that has the offset and the text of each value. The library's own trees have neither. */
import { CORE_SCHEMA, EVENT_ID, type Event, getScalarValue, parseEvents, SCALAR_STYLE, strTag, YAMLException } from 'js-yaml'

export const DEPTH_MAX = 100

export interface YamlNode {
  /** `plain` is a scalar without quotes or a tag, and `empty` is a missing value. */
  readonly kind: 'map' | 'list' | 'alias' | 'plain' | 'scalar' | 'empty'
  readonly offset: number
  /** The text of a scalar, or the name of an alias. */
  readonly source: string
  /** The value of a scalar. */
  readonly value?: unknown
  /** The items of a list, or the keys and values of a mapping in turn. */
  readonly children?: YamlNode[]
  /** The node that an alias refers to. An anchor name can be reused, so this is the last one before the alias. */
  readonly target?: YamlNode | undefined
}

type ValueEvent = Extract<Event, { tagStart: number }>

const ITEM_DASH = /-(?<=^ *-)/gm

/** Returns the contents of the documents that are not empty. Throws a `YAMLException` at the first syntax error. */
export function parseTree(text: string): YamlNode[] {
  const roots: YamlNode[] = []
  const open: YamlNode[] = []
  const anchors = new Map<string, YamlNode>()
  let offset = 0
  // The parser also counts the document and a scalar as levels.
  for (const event of parseEvents(text, { maxDepth: DEPTH_MAX + 2 })) {
    if (event.type === EVENT_ID.POP) open.pop()
    if (event.type === EVENT_ID.POP || event.type === EVENT_ID.DOCUMENT) continue
    const parent = open.at(-1)
    const name = event.anchorStart < 0 ? '' : text.slice(event.anchorStart, event.anchorEnd)
    offset = event.type === EVENT_ID.ALIAS ? event.anchorStart - 1 : (offsetOf(event) ?? offsetOfEmpty(text, parent, offset))
    const node: YamlNode =
      event.type === EVENT_ID.ALIAS ? { kind: 'alias', offset, source: name, target: anchors.get(name) } : nodeOf(text, event, offset)
    if (name !== '' && node.kind !== 'alias') anchors.set(name, node)
    ;(parent?.children ?? roots).push(node)
    if (node.children !== undefined) open.push(node)
  }
  return roots.filter(({ kind }) => kind !== 'empty')
}

function offsetOf(event: ValueEvent): number | undefined {
  if (event.type !== EVENT_ID.SCALAR) return event.start
  if (event.style === SCALAR_STYLE.SINGLE_QUOTED || event.style === SCALAR_STYLE.DOUBLE_QUOTED) return event.valueStart - 1
  return [event.valueStart, event.anchorStart, event.tagStart].find((start) => start >= 0)
}

/** A missing value has no offset of its own. It gets that of its dash in a list, and otherwise that of the previous node. */
function offsetOfEmpty(text: string, parent: YamlNode | undefined, previous: number): number {
  if (parent?.kind !== 'list' || parent.children?.length === 0) return previous
  ITEM_DASH.lastIndex = previous + 1
  return ITEM_DASH.exec(text)?.index ?? previous
}

function nodeOf(text: string, event: ValueEvent, offset: number): YamlNode {
  const tagName = event.tagStart < 0 ? undefined : text.slice(event.tagStart, event.tagEnd)
  const refuseTag = (): never => YAMLException.throwAt(text, event.tagStart, 'unsupported tag')
  if (event.type !== EVENT_ID.SCALAR) {
    const isMap = event.type === EVENT_ID.MAPPING
    if (![undefined, '!', isMap ? '!!map' : '!!seq'].includes(tagName)) refuseTag()
    return { kind: isMap ? 'map' : 'list', offset, source: '', children: [] }
  }
  const source = getScalarValue(text, event)
  const isPlain = event.style === SCALAR_STYLE.PLAIN && tagName === undefined
  if (isPlain && source === '') return { kind: 'empty', offset, source }
  const tag = isPlain ? CORE_SCHEMA.checkImplicitScalarTag(source) : explicitTag(tagName)
  if (tag === undefined || !tag.checkPattern(source)) return refuseTag()
  // The library does not resolve a number that overflows, but its text is still exact.
  const value = /:(int|float)$/.test(tag.tagName) ? Number(source) : tag.resolve(source, !isPlain, tag.tagName)
  return { kind: isPlain ? 'plain' : 'scalar', offset, source, value }
}

function explicitTag(name = '!'): ReturnType<typeof CORE_SCHEMA.lookupScalarTag> {
  return name === '!' ? strTag : CORE_SCHEMA.lookupScalarTag(name.replace(/^!!/, 'tag:yaml.org,2002:'))
}
