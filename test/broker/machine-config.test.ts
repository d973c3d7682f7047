import { expect, it } from 'vitest'
import { loadNodeConfig } from '../../broker/config/config.ts'
import { planMachine } from '../../broker/config/machine-config.ts'

const MIB = 2 ** 20

function nodesOf(flags: Record<string, string>, availableCores = 7) {
  const loaded = loadNodeConfig({ flags: { cores: 'all', insecure: 'true', ...flags }, environment: { TIDEMARK_RACK: 'a' } })
  return planMachine(loaded, availableCores)?.nodes.map(({ config }) => config)
}

it('runs three nodes per five cores, and no supervisor for one node', () => {
  expect([0.5, 3, 4, 8, 32].map((cores) => nodesOf({}, cores)?.length)).toEqual([undefined, undefined, 2, 4, 19])
})

it('derives ids, addresses and directories, and divides the limits', () => {
  const nodes = nodesOf({ node_id: '2', listen: '0.0.0.0:9092', voters: '1@a:7000,2@b:7000', data_dir: '/d', 'limits.journal': '0' })
  const shared = { rack: 'a', limits: { tailCacheBytes: 16 * MIB, journalBytes: 0, diskMinFreeBytes: 256 * MIB } }
  expect(nodes?.[0]).toMatchObject({ ...shared, nodeId: 2, dataDir: '/d', roles: ['broker', 'controller'] })
  expect(nodes?.[3]).toMatchObject({
    ...shared,
    nodeId: 3002,
    dataDir: '/d/nodes/3002',
    roles: ['broker'],
    listen: [{ host: '0.0.0.0', port: 9095 }],
    advertise: [{ host: 'b', port: 7003 }],
    machine: { nodeCount: 4, firstNodeId: 2 },
  })
})

it('passes the credentials of an external schema registry to every node', () => {
  const url = 'https://app:secret@registry.example.com'
  expect(nodesOf({ schema_registry_url: url }, 4)?.map(({ schemaRegistryUrl }) => schemaRegistryUrl)).toEqual([url, url])
})

it.each([
  [{ cores: '0' }, 'expected all, or a number from 1 to 1024'],
  [{ cores: '1025' }, 'expected all, or a number'],
  [{ listen: '0' }, 'from 1 to 65532, not 0'],
  [{ advertise: 'a:65533' }, 'from 1 to 65532, not 65533'],
  [{ listen: '9092,9095' }, 'from 9092 and 9095 overlap'],
  [{ listen: '0.0.0.0:9092' }, 'needs advertise'],
  [{ voters: '1@a:1,2001@b:1' }, 'node id 2001'],
  [{ node_id: '2147483000' }, 'use a lower node_id'],
])('refuses %j', (flags, message) => {
  expect(() => nodesOf(flags)).toThrow(message)
})
