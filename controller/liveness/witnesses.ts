/** Selects the nodes that a controller asks to confirm that it cannot reach another node. Pure. */
import { machinesIn, onePerMachine } from '../metadata/machines.ts'
import type { MetadataImage, NodeMetadata } from '../metadata/image.ts'

const WITNESSES_MAX = 3

/** Returns a few of the candidates, on different machines. */
export function selectWitnesses(
  image: MetadataImage,
  { controllerId, suspectId }: { readonly controllerId: number; readonly suspectId: number },
  candidates: readonly NodeMetadata[],
): NodeMetadata[] {
  // A node on the controller's machine reaches other machines over the same link as the controller.
  const machineOf = machinesIn(image)
  const isLocal = (id: number): boolean => machineOf(id) === machineOf(controllerId)
  const independent = candidates.filter(({ nodeId }) => nodeId !== suspectId && (isLocal(suspectId) || !isLocal(nodeId)))
  return onePerMachine(independent).slice(0, WITNESSES_MAX)
}
