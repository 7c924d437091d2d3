/** What Node.js is started with for a node, here and in the bench. The README says why; a test holds all start files to it. */
export const NODE_FLAGS: readonly string[] = ['--max-semi-space-size=32', '--initial-heap-size=256']
