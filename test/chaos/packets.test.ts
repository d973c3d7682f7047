/** A chaos run in network namespaces, whose faults affect single packets. */
import { it } from 'vitest'
import { NamespaceNetwork } from './namespaces.ts'
import { CROWD, runChaos } from './short-run.ts'

const PACKET_KINDS = 'kill,isolate,split,one-way,not-transitive,blips,slow-network,reset,half-open,loss,duplicate,link-down'

it('three nodes survive ten faults on a packet-level network', async (context) => {
  const probe = NamespaceNetwork.open()
  if (typeof probe === 'string') return context.skip(probe)
  await probe.close()
  await runChaos(10, 3, PACKET_KINDS, ...CROWD, '--network', 'namespaces', '--kafka', '0')
}, 600_000)
