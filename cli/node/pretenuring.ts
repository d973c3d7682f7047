/**
 * Keeps the objects of requests in V8's young generation.
 *
 * After a burst in which most objects of a literal survive a collection, V8 allocates all later ones in the old generation. There, a dead
 * object keeps its request alive until the next full collection. Streaming job output then causes one of those every second.
 */
import v8 from 'node:v8'

export function disablePretenuring(): void {
  v8.setFlagsFromString('--no-allocation-site-pretenuring')
}
