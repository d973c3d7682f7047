import { describe, expect, it } from 'vitest'
import {
  allNodesSupport,
  checkAllNodesSupport,
  FEATURE_LEVEL,
  featureLevelOf,
  olderNodesError,
  raiseFeatureLevel,
  releaseOf,
  versionWithLevel,
} from '../../controller/metadata/feature-levels.ts'
import { EMPTY_IMAGE, type MetadataImage } from '../../controller/metadata/image.ts'
import { fenceNodes } from '../../controller/metadata/node-states.ts'
import { heartbeat } from '../../controller/metadata/nodes.ts'
import { imageFromSnapshot, imageToSnapshot } from '../../controller/metadata/snapshot.ts'
import { applyRecords, clusterOf, commit, enter, runOf } from './fixtures.ts'

const OLD = '0.4.0+level.8'
const CURRENT = versionWithLevel('0.5.0')

/** A cluster whose nodes 1, 2, … registered with these versions. */
function clusterWith(...versions: string[]): MetadataImage {
  return versions.reduce((image, version, index) => enter(image, index + 1, { version }), clusterOf(0))
}

describe('the feature level of a node', () => {
  it.each([
    [CURRENT, FEATURE_LEVEL, '0.5.0'],
    ['1.2.0-rc.1+level.17', 17, '1.2.0-rc.1'],
    ['0.1.0', 1, '0.1.0'],
    ['0.1.0+level.x', 1, '0.1.0+level.x'],
    ['', 1, ''],
  ])('is read from the registered version %j', (version, level, release) => {
    expect([featureLevelOf({ version }), releaseOf({ version })]).toEqual([level, release])
  })
})

describe('allNodesSupport', () => {
  it('is true once the last node has registered with the level, and survives a snapshot', () => {
    const mixed = clusterWith(CURRENT, OLD, CURRENT)
    expect(allNodesSupport(mixed, 'log-out')).toBe(false)
    const upgraded = enter(mixed, 2, { version: CURRENT })
    expect(allNodesSupport(upgraded, 'log-out')).toBe(true)
    expect(allNodesSupport(imageFromSnapshot(imageToSnapshot(upgraded)), 'log-out')).toBe(true)
    expect(() => checkAllNodesSupport(upgraded, 'log-out')).not.toThrow()
  })

  it('is false before any node is known', () => {
    expect(allNodesSupport(EMPTY_IMAGE, 'log-out')).toBe(false)
  })

  it('counts nodes that are down and controller-only nodes, and the refusal names them', () => {
    const running = enter(clusterWith(CURRENT, OLD), 3, { version: OLD, roles: ['controller'] })
    const { image } = applyRecords(running, ...fenceNodes(running, [2]))
    expect(allNodesSupport(image, 'log-out')).toBe(false)
    expect(() => checkAllNodesSupport(image, 'log-out')).toThrow(
      expect.objectContaining({
        code: 'UPGRADE_REQUIRED',
        message:
          'cannot use the revocation of a session (feature level 9) until every node is upgraded; upgrade or remove node 2 (node2:7002), node 3 (node3:7003)',
      }),
    )
  })
})

describe('raiseFeatureLevel', () => {
  it('is refused while a node is older, then raises the level once, and older nodes can no longer register', () => {
    const mixed = clusterWith(CURRENT, OLD)
    expect(() => raiseFeatureLevel(mixed, 9)).toThrow(
      expect.objectContaining({ code: 'UPGRADE_REQUIRED', message: expect.stringMatching(/upgrade or remove node 2 \(node2:7002\)$/) }),
    )
    const upgraded = enter(mixed, 2, { version: CURRENT })
    expect(upgraded.featureLevel).toBe(8)
    const raised = imageFromSnapshot(imageToSnapshot(commit(upgraded, raiseFeatureLevel(upgraded, 9))))
    expect(raised.featureLevel).toBe(9)
    for (const level of [8, 9]) expect(raiseFeatureLevel(raised, level).records).toEqual([])
    for (const nodeId of [2, 3])
      expect(() => enter(raised, nodeId, { version: OLD })).toThrow(
        `node ${nodeId} cannot join: the cluster uses feature level 9 and the node supports level 8; upgrade the node`,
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

describe('a cluster from before 0.4.0', () => {
  const version = '0.3.0+level.7'
  const first = enter({ ...clusterOf(0), featureLevel: 1 }, 1, { version, machineNodeCount: 2 })
  const stopped = enter(enter(first, 1001, { version, firstNodeId: 1, roles: ['broker'] }), 2, { version })
  const fenced = commit(stopped, { records: fenceNodes(stopped, [2]) })

  it('waits for the older nodes of other machines until they are fenced', () => {
    expect(olderNodesError(stopped, 1)).toMatchObject({
      code: 'UPGRADE_REQUIRED',
      message: expect.stringContaining('which is on node 2 (node2:7002); stop every such node'),
    })
    expect(olderNodesError(fenced, 1)).toBeUndefined()
  })

  it('rises to level 8 despite a fenced node, which can then neither be unfenced nor register', () => {
    const raised = commit(fenced, raiseFeatureLevel(fenced, 8))
    const refusal = 'node 2 cannot join: the cluster uses feature level 8 and the node supports level 7'
    const request = { ...runOf(raised, 2), metadataVersion: fenced.version, wantFence: false, wantShutdown: false }
    expect(() => heartbeat(raised, request)).toThrow(refusal)
    expect(() => enter(raised, 2, { version })).toThrow(refusal)
  })
})
