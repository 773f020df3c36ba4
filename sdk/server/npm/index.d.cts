/** Returns the path of the holdfast executable. It throws if the package for this platform is not installed. */
export function binary(): string;
