/** Committed metadata must survive while controllers are killed, paused and restarted. */
import { describe, expect, it } from 'vitest'
import type { SimNode } from '../node.ts'
import { streamOf } from '../../support/random.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

/** Creates a topic and returns its name. */
async function createTopic(s: Scenario, name: string): Promise<string> {
  await s.cluster.run(s.admin.createTopic(name, { partitions: 1, replicas: 1 }))
  return name
}

/**
 * Polls the topic list through every node. Each response must contain all topics that were created before the request. Responses are
 * ignored while there is no active controller, because a node then returns its local metadata, which may be stale.
 */
function watchTopics(s: Scenario, made: readonly string[]): { readonly answers: number } {
  const watched = { answers: 0 }
  for (const { nodeId } of s.cluster.nodes) {
    const { process, tm } = s.cluster.openClient(`lister-${nodeId}`, nodeId)
    const poll = async (): Promise<void> => {
      const before = made.slice()
      const hadController = s.cluster.activeController !== undefined
      const names = (await tm.admin.listTopics()).map(({ name }) => name)
      if (!hadController || s.cluster.activeController === undefined) return
      watched.answers++
      const gone = before.filter((name) => !names.includes(name))
      if (gone.length > 0) s.cluster.oracles.broke(`topics are gone: ${gone.join()}, for who asks node ${nodeId}`)
    }
    const again = (): void => void process.timers.after(20, () => void poll().then(again, again))
    again()
  }
  return watched
}

describe('topics', () => {
  it('are always listed, whichever subset of the nodes is killed or loses power', () =>
    play({ seed: 12 }, async (s) => {
      const made = [TOPIC]
      const watched = watchTopics(s, made)
      const chance = streamOf(s.cluster.seed, 'subsets')
      for (let subset = 1; subset < 16; subset++) {
        const name = `topic-${subset}`
        const making = createTopic(s, name).then((topic) => made.push(topic))
        await s.advance(chance() * 20)
        const picked = s.cluster.nodes.filter((_, at) => (((subset - 1) % 7) + 1) & (1 << at))
        for (const node of picked) {
          if (subset < 8) node.kill()
          else node.losePower()
        }
        await s.advance(chance() * 2000)
        for (const node of picked) node.start()
        await making
      }
      expect(made).toHaveLength(16)
      expect(watched.answers).toBeGreaterThan(100)
    }))

  it('can be described and listed through a node whose metadata is lagging', () =>
    play({}, async (s) => {
      const [behind] = s.nodesByController as [number]
      const { admin } = s.cluster.openClient('c1', behind).tm
      for (const ask of [
        () => admin.describeTopic('by-name').then(({ name }) => [name]),
        () => admin.listTopics().then((topics) => topics.map(({ name }) => name)),
      ]) {
        const metadata = s.holdMetadata(behind)
        const name = await createTopic(s, s.cluster.image.topics.has('by-name') ? 'in-the-list' : 'by-name')
        expect(s.cluster.imageOf(s.node(behind))?.topics.has(name)).toBe(false)
        s.cluster.time.after(200, () => metadata.release())
        expect(await s.cluster.run(ask())).toContain(name)
      }
    }))
})

const QUORUM = '/tidemark.v1.Quorum/Send'

/** The Raft term and vote of a controller. */
function raftOf(node: SimNode): { readonly term: number; readonly vote: number } {
  return node.life?.inside?.controllerNode()?.log.status ?? { term: 0, vote: 0 }
}

describe('a quorum', () => {
  it.each([2, 5])('avoids split brain when a voter loses power as it votes and the other two are paused alternately (seed %i)', (seed) =>
    play({ seed }, async (s) => {
      s.follow()
      s.producer().start([TOPIC], 20)
      await s.advance(200)
      const old = s.cluster.activeController as SimNode
      const [one, other] = s.cluster.nodes.filter((node) => node !== old) as [SimNode, SimNode]
      const { term } = raftOf(old)
      let votes: { readonly candidate: SimNode; readonly voter: SimNode } | undefined
      const isVote = (voter: SimNode, candidate: SimNode): boolean =>
        raftOf(voter).term > term && raftOf(voter).vote === candidate.nodeId && raftOf(candidate).vote === candidate.nodeId
      // Hold back Raft messages to the old leader, to hide the election from it. Also detect when a vote is sent: it is in the first
      // message from the voter to the candidate after the voter has voted.
      const unheard = s.cluster.network.hold(({ from, to, path }) => {
        if (path !== QUORUM) return false
        if (to === old.host) return from !== votes?.voter.host
        const [voter, candidate] = from === one.host ? [one, other] : [other, one]
        if (from === voter.host && to === candidate.host && isVote(voter, candidate)) votes ??= { candidate, voter }
        return false
      })
      old.life?.process.pause()
      await s.until('a vote is under way', () => votes !== undefined)
      const { candidate, voter } = votes as NonNullable<typeof votes>
      // The vote arrives while the candidate is paused and the voter is down.
      candidate.life?.process.pause()
      await s.advance(0.7)
      voter.losePower(true)
      old.life?.process.resume()
      voter.start()
      await createTopic(s, 'of-the-old-one')
      old.life?.process.pause()
      candidate.life?.process.resume()
      await createTopic(s, 'of-the-next-one')
      unheard.release()
      old.life?.process.resume()
      await s.until('all know the same', () => new Set(s.cluster.nodes.map((node) => s.cluster.imageOf(node)?.version)).size === 1)
      expect([...s.cluster.image.topics.keys()]).toEqual(expect.arrayContaining([TOPIC, 'of-the-old-one', 'of-the-next-one']))
    }),
  )
})
