/** The warnings of `cluster health` about replicas and controllers that one rack failure would take down together. */
import type { ClusterDescription, TopicDescription } from '../../client/index.ts'

type Node = Pick<ClusterDescription['nodes'][number], 'nodeId' | 'rack' | 'roles'>

interface Reassignment {
  readonly topic: string
  readonly partition: number
  readonly removing: readonly number[]
}

const PARTITIONS_SHOWN = 5

/** Returns no warnings for a cluster that does not use racks. Replicas that a reassignment is removing are ignored. */
export function rackWarnings(nodes: readonly Node[], topics: readonly TopicDescription[], moves: readonly Reassignment[]): string[] {
  if (nodes.every(({ rack }) => rack === '')) return []
  return [...missingRacks(nodes), ...sharedControllers(nodes), ...sharedReplicas(nodes, topics, moves)]
}

function missingRacks(nodes: readonly Node[]): string[] {
  return nodes
    .filter(({ rack }) => rack === '')
    .map(({ nodeId }) => `node ${nodeId} has no rack, so it may fail together with any other node; set rack on every node [RACK_MISSING]`)
}

function sharedControllers(nodes: readonly Node[]): string[] {
  const controllers = nodes.filter(({ roles }) => roles.includes('controller'))
  return [...Map.groupBy(controllers, ({ rack }) => rack)]
    .filter(([rack, inRack]) => rack !== '' && inRack.length > 1 && inRack.length * 2 >= controllers.length)
    .map(
      ([rack, inRack]) =>
        `rack ${rack} has ${inRack.length} of the ${controllers.length} controllers, so its failure stops the quorum; run one controller per rack [CONTROLLERS_SHARE_RACK]`,
    )
}

function sharedReplicas(nodes: readonly Node[], topics: readonly TopicDescription[], moves: readonly Reassignment[]): string[] {
  const racks = new Map(nodes.map(({ nodeId, rack }) => [nodeId, rack]))
  const removing = new Map(moves.map((move) => [`${move.topic}-${move.partition}`, move.removing]))
  const names = topics.flatMap(({ name: topic, partitions }) =>
    partitions.flatMap(({ partition, replicas }) => {
      const name = `${topic}-${partition}`
      const used = replicas.filter((id) => !removing.get(name)?.includes(id)).flatMap((id) => racks.get(id) || [])
      return new Set(used).size < used.length ? [name] : []
    }),
  )
  if (names.length === 0) return []
  const subject = names.length === 1 ? '1 partition has' : `${names.length} partitions have`
  const more = names.length > PARTITIONS_SHOWN ? ` and ${names.length - PARTITIONS_SHOWN} more` : ''
  return [
    `${subject} several replicas in one rack (${names.slice(0, PARTITIONS_SHOWN).join(', ')}${more}); add a rack or reassign the replicas [REPLICAS_SHARE_RACK]`,
  ]
}
