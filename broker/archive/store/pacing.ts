/** Reading, hashing or sending a whole object in one burst raises the producers' p99. A paced upload takes small steps with pauses. */

export const PACED_STEP_BYTES: number = 128 * 1024
export const PAUSE_MS = 3

/** Called before each step, so that an upload can change to full speed at any time. Must not throw. */
export type IsPaced = () => boolean
