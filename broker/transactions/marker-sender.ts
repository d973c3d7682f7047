/** Delivers the outcome of a transaction to its participants, and retries until each has committed it. */
import { topicById } from '../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { backoffMs, sleep } from '../../protocol/retry.ts'
import type { TaskSubject } from '../limits/failing-tasks.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { LONG_POLL_GRACE_MS, type Router, type Target, THIS_NODE } from '../records/router.ts'
import type { Marker } from './markers.ts'
import { fromParticipantSets, groupOf, type Participant, toParticipantSets } from './participants.ts'
import { MARKER_TIMEOUT_MS, type WriteMarkersDeps } from './write-markers.ts'

export type MarkerSenderDeps = WriteMarkersDeps & Pick<PartitionServices, 'catchUp' | 'failingTasks' | 'view'> & { readonly router: Router }

/** A delivery logs a warning after this many attempts, which take about half a minute. */
const WARN_AT_ATTEMPT = 80

/** A participant, and the partition whose leader receives its marker. */
type Located = Target & { readonly participant: Participant }

interface Failure {
  readonly participant: Participant
  readonly error: TidemarkError
}

export class MarkerSender {
  readonly #broker: MarkerSenderDeps

  constructor(broker: MarkerSenderDeps) {
    this.#broker = broker
  }

  /** Resolves when every participant has committed the marker or no longer exists. Rejects once `isWanted` returns false. */
  async send(marker: Marker, participants: Iterable<Participant>, isWanted: () => boolean): Promise<void> {
    const { timers, random, log } = this.#broker.runtime
    const { failingTasks } = this.#broker
    const name = `producer ${marker.producerId}`
    let remaining = [...participants]
    for (let attempt = 1; remaining.length > 0; attempt++) {
      if (attempt > 1) await sleep(backoffMs(attempt - 1, random), timers)
      if (!isWanted()) throw new TidemarkError('NOT_COORDINATOR', `this node no longer coordinates producer ${marker.producerId}`)
      const failures = await this.#attempt(marker, remaining)
      remaining = await this.#withoutDeleted(failures.map(({ participant }) => participant))
      const failure = failures.find(({ participant }) => participant === remaining[0])
      if (failure === undefined) failingTasks.succeeded('transaction-markers', name)
      else failingTasks.failed('transaction-markers', { name, ...this.#namesOf(failure.participant), isCurrent: isWanted }, failure.error)
      if (attempt === WARN_AT_ATTEMPT && remaining.length > 0)
        log.warn('transaction.markers-delayed', {
          producerId: marker.producerId,
          count: remaining.length,
          error: failures[0]?.error.message,
        })
    }
  }

  #namesOf(participant: Participant): Pick<TaskSubject, 'topic' | 'group'> {
    return {
      topic: participant.kind === 'group' ? undefined : participant.topic,
      group: groupOf(participant),
    }
  }

  async #attempt(marker: Marker, participants: readonly Participant[]): Promise<Failure[]> {
    const unlocated: Failure[] = []
    const locate = async (participant: Participant): Promise<Located[]> => {
      try {
        const target = participant.kind === 'partition' ? participant : await (await this.#broker.markerReceiver(participant)).locate()
        return [{ ...target, participant }]
      } catch (error) {
        unlocated.push({ participant, error: TidemarkError.from(error) })
        return []
      }
    }
    const byLeader = this.#broker.router.byLeader((await Promise.all(participants.map(locate))).flat())
    const failures = await Promise.all(Array.from(byLeader, ([nodeId, targets]) => this.#toLeader(marker, nodeId, targets)))
    return unlocated.concat(...failures)
  }

  async #toLeader(marker: Marker, nodeId: number, led: readonly Located[]): Promise<Failure[]> {
    const request = { marker, participants: toParticipantSets(led.map(({ participant }) => participant)) }
    // The results are in the order of the request, which groups the participants.
    const participants = fromParticipantSets(request.participants)
    try {
      const { results } = await this.#broker.router.callNode(THIS_NODE, nodeId, 'TransactionCoordinator/WriteMarkers', request, {
        partitions: led,
        timeoutMs: MARKER_TIMEOUT_MS + LONG_POLL_GRACE_MS,
      })
      if (results.length !== participants.length)
        throw new TidemarkError('INTERNAL', `node ${nodeId} has not returned one result per participant`)
      return participants.flatMap((participant, at) => {
        const error = fromErrorDetail(results[at]?.error)
        return error === undefined ? [] : [{ participant, error }]
      })
    } catch (error) {
      return participants.map((participant) => ({ participant, error: TidemarkError.from(error) }))
    }
  }

  /** Drops the participants whose topic was deleted. The controller must confirm that, because this node may not know a new topic yet. */
  async #withoutDeleted(participants: Participant[]): Promise<Participant[]> {
    const { view, catchUp } = this.#broker
    // The queues and delayed records of a restorable topic are kept, and still need the outcome.
    const exists = (one: Participant): boolean =>
      one.kind === 'group' ||
      topicById(view.image, one.topicId) !== undefined ||
      (one.kind !== 'partition' && view.image.restorableTopics.has(one.topicId))
    return participants.every(exists) || !(await catchUp.sync()) ? participants : participants.filter(exists)
  }
}
