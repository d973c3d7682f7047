/**
 * Runs the examples of README.md and docs/clients/http.md once on a single node, and once through each of two nodes of a three-node
 * cluster, so that requests also reach a node that is not the leader.
 */
import { describe, it } from 'vitest'
import { runExamples } from './pages.ts'

/** Every example must work when run twice. That does not depend on the node, so only the single-node run repeats the examples. */
const TARGETS = [{ node: 1, nodeCount: 1, rounds: 2 }, ...[1, 2].map((node) => ({ node, nodeCount: 3 }))]

describe.each(['README.md', 'docs/clients/http.md'] as const)('%s', (page) => {
  it.for(TARGETS)('every example works against node $node of $nodeCount', (target, context) => runExamples(context, page, target))
})
