/** Converts the topics and partitions that an admin call selects to their gRPC form, in which an empty list means all. */
import { checkNames, checkObjects, checkSelection } from '../arguments.ts'
import { checkKnown } from '../known-options.ts'

/** Throws `USAGE` for an empty list or an unknown field. `remedy` says how to select all topics. */
export function wireSelection(
  topics: readonly { readonly topic: string; readonly partitions?: readonly number[] }[],
  remedy?: string,
): { topic: string; partitions: number[] }[] {
  checkObjects(topics, '`topics`')
  checkSelection(topics, 'topics', remedy)
  return topics.map((selection) => {
    checkKnown(selection, { topic: true, partitions: true }, 'an entry of `topics`')
    const { topic, partitions } = selection
    checkNames({ topic })
    checkSelection(partitions, 'partitions')
    return { topic, partitions: [...(partitions ?? [])] }
  })
}
