/**
 * V8 flags for processes that only compute, such as searches and simulations. They allocate many short-lived objects, so a large young
 * generation and single-threaded garbage collection save up to a quarter of their CPU time.
 */
export const COMPUTING_FLAGS = ['--min-semi-space-size=64', '--max-semi-space-size=64', '--single-threaded-gc']
