import { expect, it } from 'vitest'
import { checkDelayedAdminSupported, isPlacedByTopic } from '../../../broker/schedules/delay-feature.ts'
import { versionWithLevel } from '../../../controller/metadata/feature-levels.ts'
import { EMPTY_IMAGE, type MetadataImage, type NodeMetadata } from '../../../controller/metadata/image.ts'

function clusterOf(...versions: readonly string[]): MetadataImage {
  const nodes = versions.map((version, at) => ({ nodeId: at + 1, host: 'h', port: 1, version }) as NodeMetadata)
  return { ...EMPTY_IMAGE, nodes: new Map(nodes.map((node) => [node.nodeId, node])) }
}

it('placement by topic and administration wait until every node is upgraded', () => {
  const current = versionWithLevel('0.1.0')
  const [mixed, upgraded] = [clusterOf(current, '0.1.0'), clusterOf(current, current)]
  expect([mixed, upgraded].map(isPlacedByTopic)).toEqual([false, true])
  expect(() => checkDelayedAdminSupported(mixed)).toThrow(/delayed records .* until every node is upgraded; upgrade or remove node 2/)
  expect(() => checkDelayedAdminSupported(upgraded)).not.toThrow()
})
