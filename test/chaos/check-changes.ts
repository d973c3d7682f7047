/**
 * Checks topic creations, configuration changes and deletions. Each topic is changed sequentially by one process. A change with an unknown
 * outcome may take effect until a later change succeeds. A creation with an unknown outcome may take effect at any time. The checker tracks
 * the set of possible states of each topic; every response and the final state must match one of them.
 *
 * If a creation was retried, its delayed first request could recreate the topic after a deletion. This check would report that as an
 * anomaly.
 */
import type { Anomaly } from './anomalies.ts'
import type { Entry } from './history.ts'

const GONE = 'gone'

type Invoked = Extract<Entry, { readonly op: 'change'; readonly type: 'invoke' }>
type Ended = Extract<Entry, { readonly op: 'change'; readonly type: 'ok' | 'fail' | 'info' }>

/** The possible states of a topic. */
class Topic {
  #states: ReadonlySet<string> = new Set([GONE])
  /** Changes that may still take effect. */
  readonly #open = new Set<Invoked>()

  begin(change: Invoked): void {
    this.#open.add(change)
  }

  /** Updates the possible states with the response to a change. Returns false if no possible state explains the response. */
  end(change: Invoked, ended: Ended): boolean {
    this.#open.delete(change)
    const before = this.#reachable()
    const [wasGone, wasThere] = [before.has(GONE), [...before].some((state) => state !== GONE)]
    const { verb, value } = change
    if (ended.type === 'ok') {
      this.#states = new Set([verb === 'delete' ? GONE : value])
      // Earlier alterations and deletions that are still in flight now carry a stale version of the topic, so they cannot take effect.
      for (const open of this.#open) if (open.verb !== 'create') this.#open.delete(open)
      // A retried deletion succeeds even if the topic is already gone.
      return verb === 'delete' || (verb === 'create' ? wasGone : wasThere)
    }
    // The request may have been retried, and its first attempt may have created the topic.
    if (verb === 'create' && ended.error === 'TOPIC_ALREADY_EXISTS')
      this.#states = new Set([...before, value].filter((state) => state !== GONE))
    else if (ended.error === 'UNKNOWN_TOPIC') {
      this.#states = new Set([GONE])
      return verb === 'delete' || wasGone
    } else if (ended.type === 'info') this.#open.add(change)
    return true
  }

  mayBe(state: string): boolean {
    return this.#reachable().has(state)
  }

  /** Returns every state that the topic can reach if any of the unresolved changes take effect, in any order. */
  #reachable(): ReadonlySet<string> {
    const reachable = new Set(this.#states)
    for (const state of reachable) for (const { verb, value } of this.#open) reachable.add(next(state, verb, value))
    return reachable
  }

  toString(): string {
    return [...this.#reachable()].join(' or ')
  }
}

function next(state: string, verb: Invoked['verb'], value: string): string {
  if (verb === 'delete') return GONE
  return (verb === 'create') === (state === GONE) ? value : state
}

export function checkChanges(history: readonly Entry[]): Anomaly[] {
  const anomalies: Anomaly[] = []
  const topics = new Map<string, Topic>()
  const open = new Map<string, Invoked>()
  for (const entry of history) {
    if (entry.op === 'change' && entry.type === 'invoke') {
      const topic = topics.get(entry.topic) ?? new Topic()
      topics.set(entry.topic, topic)
      topic.begin(entry)
      open.set(`${entry.process} ${entry.id}`, entry)
    } else if (entry.op === 'change') {
      const change = open.get(`${entry.process} ${entry.id}`)
      if (change === undefined) throw new Error(`${entry.process} ${entry.id} ends a change that did not begin`)
      const topic = topics.get(change.topic) as Topic
      const before = String(topic)
      if (!topic.end(change, entry))
        anomalies.push({
          kind: 'lost-change',
          what: `${change.verb} ${change.topic} ended with ${entry.type === 'ok' ? 'ok' : entry.error}, when it could only be ${before}`,
        })
    } else if (entry.op === 'topics') anomalies.push(...checkFound(topics, entry.found))
  }
  return anomalies
}

function checkFound(topics: ReadonlyMap<string, Topic>, found: Readonly<Record<string, string>>): Anomaly[] {
  const anomalies: Anomaly[] = []
  for (const [name, topic] of topics) {
    const state = found[name] ?? GONE
    if (!topic.mayBe(state))
      anomalies.push({ kind: 'lost-change', what: `${name} is ${state} in the end, and can only be ${topic.toString()}` })
  }
  for (const name of Object.keys(found))
    if (!topics.has(name)) anomalies.push({ kind: 'phantom', what: `nobody made ${name}, and it is there` })
  return anomalies
}
