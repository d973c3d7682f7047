/** Orders topic changes by `jobs.dead.letter.topic`. A target must exist before its sources, and no intermediate state may have a loop. */
import { TARGET_KEY, targetIn } from '../../../protocol/jobs/dead-letter-targets.ts'
import type { TopicDescription } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import type { Alteration } from './topic-settings.ts'
import type { DesiredTopic } from './topic-specs.ts'

/** Returns the length of each changed topic's chain of targets after the changes. Reports a loop as a problem of the configuration. */
export function targetDepths(
  current: ReadonlyMap<string, TopicDescription>,
  changes: readonly Pick<Alteration, 'topic' | 'set' | 'reset'>[],
): Map<DesiredTopic, number> {
  const targets = new Map(Array.from(current.values(), ({ name, configs }) => [name, targetIn(configs)]))
  for (const { topic, set, reset } of changes) if (TARGET_KEY in set || reset.includes(TARGET_KEY)) targets.set(topic.name, targetIn(set))
  const depthOf = ({ name, settings }: DesiredTopic): number => {
    const chain = new Set<string>()
    for (let next = targets.get(name); next && !chain.has(next); next = targets.get(next)) chain.add(next)
    if (chain.has(name)) settings.get(TARGET_KEY)?.field.fail(`dead letters would loop: ${[name, ...chain].join(' -> ')}`)
    return chain.size
  }
  return new Map(changes.map(({ topic }) => [topic, depthOf(topic)]))
}

/** Returns the settings that the cluster can validate in advance. It would refuse a target that is among the topics to be `created`. */
export function withoutNewTarget(configs: Record<string, string>, created: ReadonlySet<string>): Record<string, string> {
  return created.has(targetIn(configs)) ? { ...configs, [TARGET_KEY]: '' } : configs
}
