import { describe, expect, it } from 'vitest'
import {
  allNodesSupport,
  checkAllNodesSupport,
  FEATURE_LEVEL,
  featureLevelOf,
  raiseFeatureLevel,
  releaseOf,
  versionWithLevel,
} from '../../controller/metadata/feature-levels.ts'
import { EMPTY_IMAGE, type MetadataImage } from '../../controller/metadata/image.ts'
import { fenceNodes } from '../../controller/metadata/node-states.ts'
import { imageFromSnapshot, imageToSnapshot } from '../../controller/metadata/snapshot.ts'
import { applyRecords, clusterOf, commit, enter } from './fixtures.ts'

const OLD = '0.1.0'
const CURRENT = versionWithLevel(OLD)

/** A cluster whose nodes 1, 2, … registered with these versions. */
function clusterWith(...versions: string[]): MetadataImage {
  return versions.reduce((image, version, index) => enter(image, index + 1, { version }), clusterOf(0))
}

describe('the feature level of a node', () => {
  it.each([
    [CURRENT, FEATURE_LEVEL, OLD],
    ['1.2.0-rc.1+level.17', 17, '1.2.0-rc.1'],
    [OLD, 1, OLD],
    ['0.1.0+level.x', 1, '0.1.0+level.x'],
    ['', 1, ''],
  ])('is read from the registered version %j', (version, level, release) => {
    expect([featureLevelOf({ version }), releaseOf({ version })]).toEqual([level, release])
  })
})

describe('allNodesSupport', () => {
  it('is true once the last node has registered with the level, and survives a snapshot', () => {
    const mixed = clusterWith(CURRENT, OLD, CURRENT)
    expect(allNodesSupport(mixed, 'session-key')).toBe(false)
    const upgraded = enter(mixed, 2, { version: CURRENT })
    expect(allNodesSupport(upgraded, 'session-key')).toBe(true)
    expect(allNodesSupport(imageFromSnapshot(imageToSnapshot(upgraded)), 'schedule-owners')).toBe(true)
    expect(() => checkAllNodesSupport(upgraded, 'session-key')).not.toThrow()
  })

  it('is false before any node is known', () => {
    expect(allNodesSupport(EMPTY_IMAGE, 'session-key')).toBe(false)
  })

  it('counts nodes that are down and controller-only nodes, and the refusal names them', () => {
    const running = enter(clusterWith(CURRENT, OLD), 3, { version: OLD, roles: ['controller'] })
    const { image } = applyRecords(running, ...fenceNodes(running, [2]))
    expect(allNodesSupport(image, 'schedule-owners')).toBe(false)
    expect(() => checkAllNodesSupport(image, 'schedule-owners')).toThrow(
      expect.objectContaining({
        code: 'UPGRADE_REQUIRED',
        message:
          'cannot use schedule owners (feature level 2) until every node is upgraded; upgrade or remove node 2 (node2:7002), node 3 (node3:7003)',
      }),
    )
  })
})

describe('raiseFeatureLevel', () => {
  it('is refused while a node is older, then raises the level once, and older nodes can no longer register', () => {
    const mixed = clusterWith(CURRENT, OLD)
    expect(() => raiseFeatureLevel(mixed, 2)).toThrow(
      expect.objectContaining({ code: 'UPGRADE_REQUIRED', message: expect.stringMatching(/upgrade or remove node 2 \(node2:7002\)$/) }),
    )
    const upgraded = enter(mixed, 2, { version: CURRENT })
    expect(upgraded.featureLevel).toBe(1)
    const raised = imageFromSnapshot(imageToSnapshot(commit(upgraded, raiseFeatureLevel(upgraded, 2))))
    expect(raised.featureLevel).toBe(2)
    for (const level of [1, 2]) expect(raiseFeatureLevel(raised, level).records).toEqual([])
    for (const nodeId of [2, 3])
      expect(() => enter(raised, nodeId, { version: OLD })).toThrow(
        `node ${nodeId} cannot join: the cluster uses feature level 2 and the node supports level 1; upgrade the node`,
      )
    expect(enter(raised, 3, { version: CURRENT }).nodes.size).toBe(3)
  })

  it('is refused by a controller that was downgraded and has not registered again', () => {
    const next = FEATURE_LEVEL + 1
    expect(() => raiseFeatureLevel(clusterWith(`0.2.0+level.${next}`), next)).toThrow(
      `the active controller supports level ${FEATURE_LEVEL}`,
    )
  })
})
