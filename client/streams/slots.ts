/** Writes times into slots, so that their order as text is their order in time. */

export const TIME_LENGTH = 13

/** A window can begin before 1970. */
const SHIFT = 2 ** 50

export function timeText(ms: number): string {
  return (ms + SHIFT).toString(16).padStart(TIME_LENGTH, '0')
}

/** The time at a position of a slot, after the letter of its kind. */
export function timeIn(slot: string, index: number): number {
  return Number.parseInt(slot.slice(1 + index * TIME_LENGTH, 1 + (index + 1) * TIME_LENGTH), 16) - SHIFT
}
