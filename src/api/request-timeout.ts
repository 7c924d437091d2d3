/** The time for which a request waits for a device's reply. The API and the CLI both check it. */
export const REQUEST_SECONDS = { minimum: 0.1, default: 10, maximum: 300 } as const
