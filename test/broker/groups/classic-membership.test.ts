import { describe, expect, it } from 'vitest'
import {
  checkCommit,
  checkHeartbeat,
  type ClassicContext,
  type ClassicJoin,
  disconnect,
  join,
  joinResponse,
  leave,
  applyTimeouts,
  sync,
  syncResponse,
} from '../../../broker/groups/classic-membership.ts'
import { type ClassicState, generationOf, NO_MEMBERS, restoreState } from '../../../broker/groups/classic-state.ts'
import { writeSubscription } from '../../../broker/groups/consumer-protocol.ts'
import { TidemarkError } from '../../../protocol/errors.ts'

const SESSION_MS = 10_000
const REBALANCE_MS = 60_000

/** A group whose members send their requests in turn. */
class Group {
  state: ClassicState = NO_MEMBERS
  nowMs = 1000
  joinDelayMs = 0
  membersMax = 10

  get context(): ClassicContext {
    return { group: 'g', nowMs: this.nowMs, epoch: 0, membersMax: this.membersMax, joinDelayMs: this.joinDelayMs }
  }

  join(memberId: string, more: Partial<ClassicJoin> = {}) {
    const request: ClassicJoin = {
      memberId: this.state.members.has(memberId) ? memberId : '',
      newMemberId: memberId,
      instanceId: '',
      requiresKnownMemberId: false,
      clientId: '',
      peer: '',
      sessionTimeoutMs: SESSION_MS,
      rebalanceTimeoutMs: REBALANCE_MS,
      protocolType: 'consumer',
      protocols: [{ name: 'range', metadata: writeSubscription(['orders']) }],
      ...more,
    }
    const decision = join(this.state, request, this.context)
    this.state = decision.next
    return decision
  }

  /** Completes a rebalance: all members join and sync. The leader gives each member its own member id as its assignment. */
  settle(...memberIds: string[]): this {
    for (const memberId of memberIds) this.join(memberId)
    if (this.state.phase === 'joining') for (const memberId of memberIds) this.join(memberId)
    expect(this.state.phase).toBe('syncing')
    this.sync(this.state.leaderId)
    for (const memberId of memberIds) this.sync(memberId)
    return this
  }

  sync(memberId: string, more: { readonly generation?: number; readonly protocol?: string } = {}): void {
    const assignments = new Map([...this.state.members.keys()].map((id) => [id, Buffer.from(id)]))
    const { generation } = this.state
    const request = { memberId, instanceId: '', generation, protocolType: undefined, protocol: undefined, assignments, ...more }
    this.state = sync(this.state, request, 'g')
  }

  assigned(memberId: string): string | undefined {
    const answer = syncResponse(this.state, this.caller(memberId), 'g')
    return answer && String(answer.assignment)
  }

  caller(memberId: string) {
    return { memberId, instanceId: '', generation: this.state.generation }
  }

  pass(ms: number, ...silent: string[]): void {
    this.nowMs += ms
    this.state = applyTimeouts(this.state, silent, this.context)
  }
}

function codeOf(act: () => unknown): string {
  try {
    act()
    return 'none'
  } catch (error) {
    return TidemarkError.from(error).code
  }
}

describe('a new group', () => {
  it('waits briefly for more members, and extends the wait while they join', () => {
    const group = new Group()
    group.joinDelayMs = 500
    group.join('a')
    group.pass(400)
    group.join('b')
    group.pass(400)
    expect(joinResponse(group.state, group.caller('a'), 'g')).toBeUndefined()
    group.pass(100)
    expect(joinResponse(group.state, group.caller('a'), 'g')).toMatchObject({
      generation: 1,
      leaderId: 'a',
      members: [{ memberId: 'a' }, { memberId: 'b' }],
    })
    expect(joinResponse(group.state, group.caller('b'), 'g')).toMatchObject({ generation: 1, leaderId: 'a', members: [] })
  })

  it('waits for a pending member to rejoin with its assigned id, and does not count it until then', () => {
    const group = new Group()
    expect(group.join('a', { requiresKnownMemberId: true })).toMatchObject({ memberId: 'a', mustRejoin: true })
    expect(group.state.members.size).toBe(0)
    expect(codeOf(() => group.join('', { memberId: 'invented' }))).toBe('UNKNOWN_MEMBER_ID')
    group.join('b')
    expect(group.state.phase).toBe('joining')
    group.join('', { memberId: 'a' })
    expect(group.state).toMatchObject({ phase: 'syncing', generation: 1 })
    group.join('c', { requiresKnownMemberId: true })
    group.pass(SESSION_MS)
    expect(group.state.pending.size).toBe(0)
  })

  it('enforces its maximum size', () => {
    const group = new Group().settle('a')
    group.membersMax = 2
    group.join('b', { requiresKnownMemberId: true })
    expect(codeOf(() => group.join('c'))).toBe('GROUP_MAX_SIZE_REACHED')
  })
})

describe('an assignment', () => {
  it('reaches the other members once the leader has computed it', () => {
    const group = new Group()
    group.join('a')
    group.join('b')
    group.join('a')
    group.sync('b')
    expect(group.assigned('b')).toBeUndefined()
    group.sync('a')
    expect([group.assigned('a'), group.assigned('b'), group.state.phase]).toEqual(['a', 'b', 'stable'])
  })

  it.each([
    ['another generation', { generation: 7 }, 'ILLEGAL_GENERATION'],
    ['another protocol', { protocol: 'sticky' }, 'INCONSISTENT_GROUP_PROTOCOL'],
  ])('is not returned for %s', (_, more, code) => {
    const group = new Group().settle('a')
    expect(codeOf(() => group.sync('a', more))).toBe(code)
  })

  it('includes only members that fetch it in time', () => {
    const group = new Group()
    group.join('a')
    group.join('b')
    group.join('a')
    group.sync('a')
    group.pass(REBALANCE_MS)
    expect([...group.state.members.keys()]).toEqual(['a'])
    expect(group.state.phase).toBe('joining')
  })

  it('survives a coordinator failover', () => {
    const group = new Group().settle('a', 'b')
    group.state = restoreState(group.state.generation, generationOf(group.state))
    expect([group.assigned('a'), group.assigned('b')]).toEqual(['a', 'b'])
    expect(codeOf(() => checkHeartbeat(group.state, group.caller('b'), 'g'))).toBe('none')
  })
})

describe('members', () => {
  it('choose the protocol that all support and most prefer', () => {
    const group = new Group()
    const speaking = (...names: string[]) => ({ protocols: names.map((name) => ({ name, metadata: Buffer.from(name) })) })
    group.join('a', speaking('x', 'range', 'sticky'))
    group.join('b', speaking('sticky', 'range'))
    group.join('c', speaking('sticky', 'range'))
    group.join('a', speaking('x', 'range', 'sticky'))
    group.join('b', speaking('sticky', 'range'))
    expect(joinResponse(group.state, group.caller('a'), 'g')).toMatchObject({
      protocol: 'sticky',
      members: [{ metadata: Buffer.from('sticky') }, {}, {}],
    })
    expect(codeOf(() => group.join('d', speaking('x')))).toBe('INCONSISTENT_GROUP_PROTOCOL')
    expect(codeOf(() => group.join('d', { protocolType: 'connect' }))).toBe('INCONSISTENT_GROUP_PROTOCOL')
  })

  it('are notified of a rebalance by their heartbeat, and may commit until the next generation starts', () => {
    const group = new Group().settle('a', 'b')
    const old = group.caller('b')
    group.join('c')
    expect(codeOf(() => checkHeartbeat(group.state, old, 'g'))).toBe('REBALANCE_IN_PROGRESS')
    expect(codeOf(() => checkCommit(group.state, old, 'g'))).toBe('none')
    group.join('a')
    group.join('b')
    expect(codeOf(() => checkHeartbeat(group.state, group.caller('b'), 'g'))).toBe('none')
    expect(codeOf(() => checkCommit(group.state, old, 'g'))).toBe('ILLEGAL_GENERATION')
    expect(codeOf(() => checkCommit(group.state, group.caller('b'), 'g'))).toBe('REBALANCE_IN_PROGRESS')
  })

  it('trigger a rebalance on rejoining only if they are the leader or their subscription changed', () => {
    const group = new Group().settle('a', 'b')
    group.join('b')
    expect(group.state.phase).toBe('stable')
    group.join('b', { protocols: [{ name: 'range', metadata: writeSubscription(['payments']) }] })
    expect(group.state.phase).toBe('joining')
    group.join('a')
    group.sync('a')
    group.join('a')
    expect(group.state.phase).toBe('joining')
  })

  it('are removed when they are silent, or do not rejoin in time', () => {
    const group = new Group().settle('a', 'b', 'c')
    group.pass(SESSION_MS, 'c')
    group.join('a')
    expect(group.state.phase).toBe('joining')
    group.pass(REBALANCE_MS)
    expect(group.state).toMatchObject({ phase: 'syncing', leaderId: 'a' })
    expect([...group.state.members.keys()]).toEqual(['a'])
    group.pass(1, 'a')
    expect(group.state).toMatchObject({ phase: 'empty', generation: 3 })
  })

  it('that leave trigger a rebalance', () => {
    const group = new Group().settle('a', 'b')
    group.state = leave(group.state, group.caller('a'), group.context)
    group.join('b')
    expect(group.state).toMatchObject({ phase: 'syncing', leaderId: 'b' })
    expect(codeOf(() => leave(group.state, group.caller('a'), group.context))).toBe('UNKNOWN_MEMBER_ID')
  })

  it('whose connection is lost while they wait do not count as joined', () => {
    const group = new Group().settle('a', 'b')
    group.join('c')
    group.join('a')
    group.state = disconnect(group.state, 'a', group.context)
    group.state = disconnect(group.state, 'c', group.context)
    expect([...group.state.members.keys()]).toEqual(['a', 'b'])
    group.join('b')
    expect(group.state.phase).toBe('joining')
    group.join('a')
    expect(group.state.phase).toBe('syncing')
  })
})

describe('a static member', () => {
  const STATIC = { instanceId: 'one' }

  function staticGroup(): Group {
    const group = new Group()
    group.join('a', STATIC)
    group.sync('a')
    return group
  }

  it('keeps its assignment when another process replaces it, and the former process is fenced', () => {
    const group = staticGroup()
    expect(group.join('a2', { ...STATIC, memberId: '' })).toMatchObject({ memberId: 'a2', replacedId: 'a' })
    expect(group.state.phase).toBe('stable')
    expect(group.assigned('a2')).toBe('a')
    expect(joinResponse(group.state, group.caller('a2'), 'g')).toMatchObject({ isAssigned: true, leaderId: 'a2' })
    expect(codeOf(() => checkHeartbeat(group.state, { ...group.caller('a'), ...STATIC }, 'g'))).toBe('FENCED_INSTANCE_ID')
  })

  it('triggers a rebalance when its new process subscribes to other topics', () => {
    const group = staticGroup()
    group.join('a2', { ...STATIC, memberId: '', protocols: [{ name: 'range', metadata: writeSubscription(['payments']) }] })
    expect(group.state).toMatchObject({ phase: 'syncing', generation: 2 })
  })

  it('stays a member without rejoining until its session expires', () => {
    const group = staticGroup()
    group.join('b')
    group.pass(REBALANCE_MS)
    expect(group.state).toMatchObject({ phase: 'syncing', leaderId: 'b' })
    expect([...group.state.members.keys()]).toEqual(['a', 'b'])
    group.pass(1, 'a')
    expect([...group.state.members.keys()]).toEqual(['b'])
  })

  it('can be removed by its instance id alone', () => {
    const group = staticGroup()
    group.state = leave(group.state, { memberId: '', instanceId: 'one' }, group.context)
    expect(group.state.phase).toBe('empty')
  })
})
