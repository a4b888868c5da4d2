"""The target `etcd`, built only on the names that `harness` exports."""
