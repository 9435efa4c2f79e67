module compare

go 1.26

require github.com/anishathalye/porcupine v1.1.0
