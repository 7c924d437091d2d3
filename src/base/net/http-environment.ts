/** The settings that all HTTP clients of a node share. */
export interface HttpEnvironment {
  userAgent: string
  /** The environment variables that choose a proxy and the trusted CAs. */
  variables: Readonly<Record<string, string | undefined>>
}
