/** `jobs.dead.letter.topic` in the metadata. */
import { expect, it } from 'vitest'
import { alterConfigs } from '../../controller/metadata/configs.ts'
import { FORMER_TARGETS_MAX } from '../../controller/metadata/dead-letter-targets.ts'
import { versionWithLevel } from '../../controller/metadata/feature-levels.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { checkNewRoute, routeRecord } from '../../controller/metadata/routes.ts'
import { imageFromSnapshot, imageToSnapshot } from '../../controller/metadata/snapshot.ts'
import { createTopics, deleteTopics } from '../../controller/metadata/topics.ts'
import { TARGET_KEY } from '../../protocol/jobs/dead-letter-targets.ts'
import { clusterOf, commit, createContext, enter } from './fixtures.ts'

const context = createContext()
const owner = { owner: 'User:app', ownerHost: '::1' }

function create(image: MetadataImage, names: readonly string[], configs = {}): MetadataImage {
  const decision = createTopics(image, { topics: names.map((name) => ({ name, configs })), validateOnly: false, owner }, context)
  for (const { error } of decision.response.topics) if (error !== undefined) throw error
  return commit(image, decision)
}

/** Sets the targets of several sources in one request. */
function link(image: MetadataImage, targets: Record<string, string>): MetadataImage {
  const resources = Object.entries(targets).map(([name, target]) => ({
    resource: { scope: 'topic' as const, name },
    set: { [TARGET_KEY]: target },
    reset: [],
  }))
  const decision = alterConfigs(image, { resources, validateOnly: false, owner })
  for (const { error } of decision.response.resources) if (error !== undefined) throw error
  return commit(image, decision)
}

const without = (image: MetadataImage, name: string): MetadataImage => commit(image, deleteTopics(image, { names: [name] }))

const EMPTY = enter(clusterOf(0), 1, { version: versionWithLevel('0.1.0') })
const IMAGE = create(create(EMPTY, ['a', 'b', 'c', 'a.g.dead', 'b.g.results']), ['table'], { 'cleanup.policy': 'compact' })

it.each([
  ['a', 'its own'],
  ['__consumer_offsets', 'internal'],
  ['absent', 'does not exist'],
  ['table', 'compacted'],
  ['a.g.dead', 'reserved'],
  ['b.g.results', 'reserved'],
])('refuses the target %s', (target, cause) => {
  expect(() => link(IMAGE, { a: target })).toThrow(cause)
  expect(() => create(without(IMAGE, 'a'), ['a'], { [TARGET_KEY]: target })).toThrow(cause)
})

it('refuses a loop within one request, through a recreated topic, or through a route', () => {
  expect(() => link(IMAGE, { a: 'b', b: 'c', c: 'a' })).toThrow('loop')
  const linked = link(IMAGE, { a: 'b' })
  expect(() => create(without(linked, 'b'), ['b'], { [TARGET_KEY]: 'a' })).toThrow('loop')
  const route = { name: 'r', source: 'b', target: 'a', routeId: '01', filter: [], sourceId: '', startOffsets: [], ...owner }
  expect(() => checkNewRoute(linked, route)).toThrow('dead letters (a -> b)')
  expect(() => link(commit(IMAGE, { records: [routeRecord('r', route)] }), { a: 'b' })).toThrow('loop')
})

it('keeps the owner and the former targets in a snapshot', () => {
  const { topics } = imageFromSnapshot(imageToSnapshot(link(link(IMAGE, { a: 'b' }), { a: 'c' })))
  expect(topics.get('a')?.deadLetters).toEqual({ ...owner, formerTopicIds: [topics.get('b')?.topicId] })
})

it('refuses a new target instead of forgetting a former one', () => {
  const names = Array.from({ length: FORMER_TARGETS_MAX + 1 }, (_, at) => `t${at}`)
  const full = names.reduce((image, name) => link(image, { a: name }), create(IMAGE, names))
  expect(() => link(full, { a: 'b' })).toThrow('former targets')
  expect(() => link(link(full, { a: '' }), { a: 't0' })).not.toThrow()
  expect(() => link(without(full, 't0'), { a: 'b' })).not.toThrow()
})
