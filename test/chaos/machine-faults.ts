/** The faults within a machine, for a run with `--cores`. The other faults hit whole machines in such a run. */
import { machineOf } from '../../controller/metadata/machines.ts'
import { MachineProcess } from '../support/machine-process.ts'
import { pick } from '../support/random.ts'
import type { Begun, Fault, Scene } from './fault.ts'
import { nameOfNode } from './world.ts'

export const MACHINE_FAULTS: readonly Fault[] = [
  { kind: 'kill-one-node', weight: 2, begin: killOneNode },
  { kind: 'move-in-machine', weight: 3, begin: moveInMachine },
]

/** The faults that assume that every node has a replica of every partition. */
export const SINGLE_NODE_KINDS: readonly string[] = ['reassign', 'replace', 'damage', 'restart-damaged', 'disk-full']

/** Kills a node, which its supervisor must restart. */
function killOneNode({ world, victim, chance }: Scene): Begun | undefined {
  const machine = world.node(victim)
  if (!(machine instanceof MachineProcess)) return undefined
  const pids = machine.nodePids
  // The supervisor exits if its first node fails before the others have started.
  if (pids.length < 2) return undefined
  machine.signalNode(pick(chance, pids), 'SIGKILL')
  return { target: `a process of ${nameOfNode(victim)}` }
}

/** Reassigns some partitions to a random node of each machine. */
async function moveInMachine({ world, chance }: Scene): Promise<Begun | undefined> {
  const { admin } = world.admin
  const machines = [...Map.groupBy((await admin.describeCluster()).nodes, machineOf).values()]
  const partitions = (await world.partitions()).filter(() => chance() < 0.3)
  const changes = await Promise.allSettled(
    partitions.map(({ topic, partition }) => {
      const target = machines.map((nodes) => pick(chance, nodes).nodeId)
      return admin.cluster.reassign(topic, partition, [...target.splice(partition % target.length), ...target])
    }),
  )
  const count = changes.filter(({ status }) => status === 'fulfilled').length
  return count === 0 ? undefined : { target: `${count} partitions` }
}
