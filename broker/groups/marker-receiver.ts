/** A group as a participant of transactions. */
import type { GroupParticipant } from '../transactions/participants.ts'
import type { MarkerReceiver } from '../transactions/write-markers.ts'
import type { GroupCoordinator } from './coordinator.ts'

export function groupReceiver({ groups }: { readonly groups: GroupCoordinator }, { group }: GroupParticipant): MarkerReceiver {
  return {
    locate: async () => {
      await groups.topic.ensure()
      return { topic: groups.topic.name, partition: groups.topic.partitionOf(group)?.number ?? 0 }
    },
    end: async (marker) => groups.transactions.end(await groups.shardOf(group), group, marker),
  }
}
