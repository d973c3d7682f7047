/** How a client selects the node for metadata requests. */
import { expect, it } from 'vitest'
import { KnownNodes } from '../../client/known-nodes.ts'

const HOUR = 3_600_000

/** Simulates `count` responses without new metadata, `everyMs` apart, and returns the preferred node afterwards. */
function ask(nodes: KnownNodes, count: number, everyMs: number, fromMs: number): string {
  for (let n = 0; n < count; n++) nodes.onResponse(false, fromMs + n * everyMs)
  return nodes.preferred
}

it('a client keeps its node for the duration of a leader election, even after hours without requests', () => {
  const nodes = new KnownNodes(['a:1', 'b:1'])
  expect(ask(nodes, 1, 0, HOUR)).toBe('a:1')
  expect(ask(nodes, 12, 500, 3 * HOUR)).toBe('a:1')
  nodes.onResponse(true, 3 * HOUR + 7000)
  expect(ask(nodes, 12, 500, 5 * HOUR)).toBe('a:1')
})

it('a client advances to the next node when its node keeps returning unchanged metadata', () => {
  const nodes = new KnownNodes(['a:1', 'b:1', 'c:1'])
  expect(ask(nodes, 22, 500, HOUR)).toBe('b:1')
  expect(ask(nodes, 22, 500, HOUR + 11_000)).toBe('c:1')
})
