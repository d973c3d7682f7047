/** Detects producers that still write to the source after a promotion. */
import { isMirrored, topicsOfMirror } from '../../../controller/metadata/mirror-state.ts'
import type { MirrorWarning } from '../../../protocol/gen/tidemark/v1/mirror_nodes.ts'
import type { Link } from '../services.ts'
import { readOffsets } from '../source.ts'
import { selectedTopics } from './topics.ts'

export async function findUncopied(link: Link): Promise<MirrorWarning[]> {
  const { broker, mirror, source, cluster } = link
  const { image } = broker.view
  const promoted = topicsOfMirror(image, mirror.name).flatMap((topic) => (isMirrored(topic) ? [] : (cluster.topics.get(topic.name) ?? [])))
  const topics = [...promoted, ...(mirror.promoted ? selectedTopics(link) : [])]
  const endOf = await readOffsets(
    source,
    topics.flatMap(({ partitions }) => partitions),
    'end',
  )
  return topics.flatMap(({ name, topicId, partitions }) => {
    const state = image.topics.get(name)?.mirror
    const ends = (state?.sourceTopicId || topicId) === topicId ? state?.ends : undefined
    const uncopied = partitions.reduce((sum, one) => sum + Math.max(0, endOf(one) - (ends?.[one.partition]?.endOffset ?? 0)), 0)
    const message = `the source has ${uncopied} ${uncopied === 1 ? 'record' : 'records'} in topic ${name} beyond the promotion; move the producers that still write there`
    return uncopied === 0 ? [] : [{ topic: name, message, uncopied }]
  })
}
