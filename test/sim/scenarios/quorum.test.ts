/** What the quorum has decided, while its members die, are paused, and come back. */
import { describe, expect, it } from 'vitest'
import type { SimNode } from '../node.ts'
import { streamOf } from '../../support/random.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

/** Makes a topic, and says so when it is there. */
async function createTopic(s: Scenario, name: string): Promise<string> {
  await s.cluster.run(s.admin.createTopic(name, { partitions: 1, replicas: 1 }))
  return name
}

/**
 * Asks every node again and again which topics there are: all that were made before the question must be in every answer. While no controller is there a node
 * answers with what it knows, which may be old.
 */
function watchTopics(s: Scenario, made: readonly string[]): { readonly answers: number } {
  const watched = { answers: 0 }
  for (const { nodeId } of s.cluster.nodes) {
    const { process, tm } = s.cluster.openClient(`lister-${nodeId}`, nodeId)
    const look = async (): Promise<void> => {
      const before = made.slice()
      const names = (await tm.admin.listTopics()).map(({ name }) => name)
      if (s.cluster.activeController === undefined) return
      watched.answers++
      const gone = before.filter((name) => !names.includes(name))
      if (gone.length > 0) s.cluster.oracles.broke(`topics are gone: ${gone.join()}, for who asks node ${nodeId}`)
    }
    const again = (): void => void process.timers.after(20, () => void look().then(again, again))
    again()
  }
  return watched
}

describe('topics', () => {
  it('J12 are all there, at every moment, whichever nodes are killed at once and lose their power', () =>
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

  it('J12 are known to a node that is behind, by name and in the list of all', () =>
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

/** What the Raft core of a controller says of itself. */
function raftOf(node: SimNode): { readonly term: number; readonly vote: number } {
  return node.life?.inside?.controllerNode()?.log.status ?? { term: 0, vote: 0 }
}

describe('a quorum', () => {
  it.each([2, 5])('J16 does not split when one loses its power as it votes, and the two others are paused crosswise (seed %i)', (seed) =>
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
      // The old one hears of no election. The first message that leaves once a vote is given carries it.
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
      // It arrives while the candidate is paused, and whoever gave it is gone.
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
