//! virtio-net feature negotiation, and the mapping of negotiated features to TAP offload flags.

use virtio_bindings::virtio_net as net;
use virtio_bindings::virtio_ring as ring;

/// Offloads supported by a TAP interface (`TUNSETOFFLOAD`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Offloads {
    /// Checksum offload and TCP segmentation offload (TSO), up to 64 KiB.
    pub tcp: bool,
    /// UDP fragmentation offload (UFO).
    pub ufo: bool,
    /// UDP segmentation offload (USO), since Linux 6.2.
    pub uso: bool,
}

/// Checksum and TSO features for frames that the guest transmits.
const TX_TCP_FEATURES: &[u32] = &[
    net::VIRTIO_NET_F_CSUM,
    net::VIRTIO_NET_F_HOST_TSO4,
    net::VIRTIO_NET_F_HOST_TSO6,
    net::VIRTIO_NET_F_HOST_ECN,
];
/// Checksum and TSO features for frames that the guest receives, each with its TAP offload flag.
const RX_TCP_FEATURES: &[(u32, u32)] = &[
    (net::VIRTIO_NET_F_GUEST_CSUM, libc::TUN_F_CSUM),
    (net::VIRTIO_NET_F_GUEST_TSO4, libc::TUN_F_TSO4),
    (net::VIRTIO_NET_F_GUEST_TSO6, libc::TUN_F_TSO6),
    (net::VIRTIO_NET_F_GUEST_ECN, libc::TUN_F_TSO_ECN),
];
const RX_UFO_FEATURES: &[(u32, u32)] = &[(net::VIRTIO_NET_F_GUEST_UFO, libc::TUN_F_UFO)];
const RX_USO_FEATURES: &[(u32, u32)] = &[
    (net::VIRTIO_NET_F_GUEST_USO4, libc::TUN_F_USO4),
    (net::VIRTIO_NET_F_GUEST_USO6, libc::TUN_F_USO6),
];

/// Features that vhost-net must support to serve the virtqueues. The others concern only the guest and the
/// TAP interface.
pub const RING_FEATURES: u64 = 1 << net::VIRTIO_NET_F_MRG_RXBUF
    | 1 << ring::VIRTIO_RING_F_EVENT_IDX
    | 1 << ring::VIRTIO_RING_F_INDIRECT_DESC
    | 1 << virtio_bindings::virtio_config::VIRTIO_F_VERSION_1;

/// Returns the features to offer for a backend with the given offloads and number of queue pairs.
///
/// The control queue is used only to set the number of active pairs, so it is not offered with a single pair.
pub fn offered(offloads: Offloads, has_mtu: bool, pairs: usize) -> u64 {
    let bits = |features: &[u32]| features.iter().fold(0, |bits, feature| bits | 1_u64 << feature);
    let feature_bits =
        |pairs: &[(u32, u32)]| pairs.iter().fold(0, |bits, (feature, _)| bits | 1_u64 << feature);
    let mut offered = bits(&[
        net::VIRTIO_NET_F_MAC,
        net::VIRTIO_NET_F_STATUS,
        net::VIRTIO_NET_F_MRG_RXBUF,
        ring::VIRTIO_RING_F_EVENT_IDX,
        ring::VIRTIO_RING_F_INDIRECT_DESC,
    ]);
    if has_mtu {
        offered |= 1 << net::VIRTIO_NET_F_MTU;
    }
    if pairs > 1 {
        offered |= bits(&[net::VIRTIO_NET_F_CTRL_VQ, net::VIRTIO_NET_F_MQ]);
    }
    if offloads.tcp {
        offered |= bits(TX_TCP_FEATURES) | feature_bits(RX_TCP_FEATURES);
    }
    if offloads.ufo {
        offered |= 1 << net::VIRTIO_NET_F_HOST_UFO | feature_bits(RX_UFO_FEATURES);
    }
    if offloads.uso {
        offered |= 1 << net::VIRTIO_NET_F_HOST_USO | feature_bits(RX_USO_FEATURES);
    }
    offered
}

/// Returns the `TUN_F_*` offload flags for the negotiated `features`.
///
/// Segmentation offloads require checksum offload (section 5.1.3.1). Without it, all offloads are disabled.
pub fn tap_flags(features: u64) -> u32 {
    if features & 1 << net::VIRTIO_NET_F_GUEST_CSUM == 0 {
        return 0;
    }
    let flags = [RX_TCP_FEATURES, RX_UFO_FEATURES, RX_USO_FEATURES].concat();
    let mut accepted: u32 = flags
        .iter()
        .filter(|(feature, _)| features & 1 << feature != 0)
        .fold(0, |flags, (_, flag)| flags | flag);
    // The TAP driver accepts ECN only together with TSO, and USO only for both IPv4 and IPv6.
    if accepted & (libc::TUN_F_TSO4 | libc::TUN_F_TSO6) == 0 {
        accepted &= !libc::TUN_F_TSO_ECN;
    }
    let both = libc::TUN_F_USO4 | libc::TUN_F_USO6;
    if accepted & both != both {
        accepted &= !both;
    }
    accepted
}

/// Returns whether the guest accepts GSO frames, which can exceed the MTU.
pub fn guest_accepts_gso(features: u64) -> bool {
    tap_flags(features) & !(libc::TUN_F_CSUM | libc::TUN_F_TSO_ECN) != 0
}

/// Returns how many of the `max_pairs` advertised pairs the driver can use. `VIRTIO_NET_F_MQ` requires the
/// control queue (section 5.1.3.1); unless both are negotiated, there is one pair.
pub fn usable_pairs(features: u64, max_pairs: usize) -> usize {
    let both = 1 << net::VIRTIO_NET_F_CTRL_VQ | 1 << net::VIRTIO_NET_F_MQ;
    if features & both == both { max_pairs } else { 1 }
}

/// Returns the index of the control queue, if negotiated. It follows the usable pairs (section 5.1.2).
pub fn control_queue_index(features: u64, max_pairs: usize) -> Option<usize> {
    (features & 1 << net::VIRTIO_NET_F_CTRL_VQ != 0).then(|| 2 * usable_pairs(features, max_pairs))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_queue_follows_usable_pairs() {
        let (control, multiqueue) = (1 << net::VIRTIO_NET_F_CTRL_VQ, 1 << net::VIRTIO_NET_F_MQ);
        let layout = |features| (usable_pairs(features, 4), control_queue_index(features, 4));
        assert_eq!(layout(0), (1, None));
        assert_eq!(layout(control), (1, Some(2)));
        assert_eq!(layout(control | multiqueue), (4, Some(8)));
        assert_eq!(
            layout(multiqueue),
            (1, None),
            "multiqueue requires the control queue"
        );
    }

    #[test]
    fn control_queue_is_offered_only_with_multiple_pairs() {
        let both = 1 << net::VIRTIO_NET_F_CTRL_VQ | 1 << net::VIRTIO_NET_F_MQ;
        let offered = |pairs| offered(Offloads::default(), false, pairs) & both;
        assert_eq!((offered(1), offered(2)), (0, both));
    }
}
