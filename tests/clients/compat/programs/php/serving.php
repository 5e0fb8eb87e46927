<?php
// What the adapters for PHP have in common; adapters.py tells what an adapter is. Usage:
// php ADAPTER.php LIBRARIES standalone|cluster|sentinel HOST:PORT...
// LIBRARIES is the directory with the unpacked packages.

spl_autoload_register(function (string $class) use ($argv) {
    $file = $argv[1] . '/' . str_replace('\\', '/', $class) . '.php';
    if (is_file($file)) {
        require $file;
    }
});

/** Where to connect to. */
final class Server
{
    public function __construct(public readonly string $way, public readonly array $addresses)
    {
    }

    public function first(): array
    {
        [$host, $port] = explode(':', $this->addresses[0]);
        return [$host, (int) $port];
    }
}

/** The locks of one user of a library, with at most one lock of each name. */
interface Locks
{
    public function take(string $name, int $ms): bool;

    public function extend(string $name, int $ms): bool;

    public function release(string $name): bool;
}

/**
 * Carry out what standard input asks for. After an error the next call has a new connection, as in a worker
 * that a supervisor starts again; what is held is known by its token.
 */
function serve(array $about, callable $make): void
{
    global $argv;
    $server = new Server($argv[2], array_slice($argv, 3));
    echo json_encode((object) $about), "\n";
    $locks = null;
    $tokens = new ArrayObject();
    while ($line = fgets(STDIN)) {
        [$user, $verb, $name, $ms] = explode(' ', trim($line));
        try {
            $locks ??= $make($server, $tokens);
            $done = $verb === 'release' ? $locks->release($name) : $locks->$verb($name, (int) $ms);
            $answer = $done ? 'yes' : 'no';
        } catch (Throwable $error) {
            $locks = null;
            $answer = 'error ' . get_class($error) . ': ' . str_replace("\n", ' ', $error->getMessage());
        }
        echo "$user $answer\n";
    }
}
